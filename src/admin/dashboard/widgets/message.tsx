import type { VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import type { ResultOf } from '../../api/calls.js';
import { payloadOf } from '../values/bytes.js';
import { count } from '../values/format.js';
import { Facts, Name, When } from './layout.js';
import { Payload, WillMark } from './payload.js';
import { Metrics, type SparkplugView } from './sparkplug.js';

export type StoredMessage = ResultOf<'GET /api/v1/retained/message'>;

/** Renders a stored message with its properties. */
export function Message({
  message,
  decoded,
}: {
  readonly message: StoredMessage;
  readonly decoded?: SparkplugView | undefined;
}): VNode {
  const { contentType, responseTopic, messageExpiryInterval, userProperties } = message.properties;
  const named = (text: string | undefined) => (text === undefined ? undefined : <Name text={text} />);
  return (
    <>
      {decoded && <Metrics view={decoded} />}
      {(!decoded || decoded.error) && <Payload topic={message.topic} payload={payloadOf(message)} />}
      <Facts
        facts={{
          Published: (
            <>
              <When atMs={message.publishedAtMs} /> {message.isWill && <WillMark />}
            </>
          ),
          QoS: message.qos,
          Expires:
            messageExpiryInterval === undefined ? undefined : `in ${duration(messageExpiryInterval * 1000)}`,
          'Content type': named(contentType),
          'Response topic': named(responseTopic),
          'User properties': named(
            userProperties?.map(([name, value]) => `${name}: ${value}`).join(', ') || undefined,
          ),
          'Further user properties':
            message.omittedUserProperties && `${count(message.omittedUserProperties)}, not shown`,
        }}
      />
    </>
  );
}
