import { plainPublishLength } from '../../broker/codec/publish-encoder.js';
import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { Forecast } from '../../common/clients/clients.js';
import { later, refused } from '../../common/clients/forecast.js';
import { quote } from '../../common/clients/words.js';
import type { BridgeStatus } from '../../common/contract/bridges.js';
import { SEE_BRIDGES } from '../connector/connector.js';
import type { Flow } from './flow.js';
import { type Mapping, OWN_TOPIC } from './topic-map.js';

/** An outgoing message, with the bridge's decisions on it. */
interface Outgoing {
  readonly qos: number;
  readonly payloadBytes: number;
  readonly mapping: Mapping | null;
  readonly drop: 'offline' | 'congested' | undefined;
}

/** Puts a bridge's decisions on a message into words. */
export function forecastOf(
  { qos, payloadBytes, mapping, drop }: Outgoing,
  flow: Flow | undefined,
  settings: BridgeSettings,
  { url, problem }: BridgeStatus,
): Forecast {
  const down = settings.paused
    ? 'the bridge is paused'
    : `the bridge is not connected to ${url}${problem === undefined ? '' : ` (${problem})`}`;
  if (drop === 'offline')
    return refused(
      'bridge-down',
      `${down}, and keeps no messages ${qos === 0 ? 'at QoS 0' : 'meanwhile'}`,
      qos === 0
        ? 'Restore the connection, set storeQos0, or use QoS 1 for the message and for the bridge.'
        : 'Restore the connection, or set queueWhileDisconnected.',
    );
  if (drop === 'congested')
    return refused(
      'bridge-drops',
      `${url} reads too slowly, so the bridge drops messages at QoS 0`,
      SEE_BRIDGES,
    );
  if (mapping === null || mapping === OWN_TOPIC)
    return refused(
      'bridge-drops',
      'the bridge maps this topic to none at the other broker',
      'Check its topics and their prefixes.',
    );
  const target = flow?.target;
  const sentQos = Math.min(qos, target?.qosMax ?? qos);
  const bytes = plainPublishLength(
    settings.version === '5' ? 5 : 4,
    mapping.topic.length,
    sentQos,
    payloadBytes,
  );
  const { packetBytesMax } = target ?? settings;
  if (bytes > packetBytesMax)
    return refused(
      'packet-too-large',
      `the packet would have ${bytes} bytes, and the bridge sends at most ${packetBytesMax}`,
      'Publish smaller messages, or raise packetBytesMax of the bridge and the limit of the other broker.',
    );
  if (target === undefined)
    return later('bridge-down', `${down}, so the message would wait in its queue`, SEE_BRIDGES);
  if (flow!.isBusy(qos))
    return later('slow-subscriber', `${url} has yet to take earlier messages`, SEE_BRIDGES);
  const summary = `Yes: the bridge would send the message to ${url} as ${quote(mapping.topic.toString())} at QoS ${sentQos}.`;
  return { verdict: 'yes', reason: 'delivered', summary };
}
