import { expect, it, onTestFinished, vi } from 'vitest';
import { ResponseTopic } from '../../../../../src/admin/ops/requests/response-topic.js';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

it('a retained message is a response, unless the broker repeats it after an outage', () => {
  const broker = new Broker();
  onTestFinished(() => broker.close());
  const topic = new ResponseTopic(broker.shards[0]!, 'default', 'state');
  const end = vi.fn();
  topic.exchanges.add({ request: { match: { by: 'topic' } } as never, state: 'sent', ignored: 0, end });
  const deliver = (deduplicationId: number) =>
    topic.deliver(Object.assign(new Publication(), { retain: true, deduplicationId }));
  deliver(1);
  expect(end).not.toHaveBeenCalled();
  deliver(0);
  expect(end).toHaveBeenCalledOnce();
  topic.close();
});
