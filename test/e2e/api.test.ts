import { expect, it } from 'vitest';
import { ApiClient } from './api-client.js';
import { walkSuite } from './api-walk.js';
import { useBroker } from './broker.js';
import { eventually } from './deadline.js';

const RETAINED_BYTES_MAX = 10_000;
const broker = useBroker({
  set: { 'threads.mqtt': 1, 'admin.port': 0, 'limits.retainedBytesMax': RETAINED_BYTES_MAX },
});

it("the node's figures below $SYS are hidden from a key of the default tenant", async () => {
  const api = new ApiClient(broker);
  const own = await api.newKey('of-default', 'viewer', 'default');
  const [filter, topic] = ['$SYS/#', '$SYS/broker/version'].map(encodeURIComponent);
  for (const path of [
    `v1/retained/message?topic=${topic}`,
    `v1/retained?filter=${filter}`,
    'v1/retained/children?parent=$SYS',
    `v5/mqtt/retainer/messages?topic=${filter}`,
    `v5/mqtt/retainer/message/${topic}`,
  ]) {
    await eventually(async () => expect(await api.status(`GET /api/${path}`), path).toBe(200));
    expect(await own.status(`GET /api/${path}`), path).toBe(403);
  }
  expect((await own.send('GET /api/v1/retained/children')).body.items).toEqual([]);
});

it.each([0, 1])(
  'a message of QoS %i is refused if a quota or a limit keeps it from being retained',
  async qos => {
    const api = new ApiClient(broker);
    const retain = (tenant: string, topic: string, payload: string) =>
      api.status(`POST /api/v1/publish?tenant=${tenant}`, { topic, payload, qos, retain: true });
    await api.send(`PUT /api/v1/tenants/small${qos}`, { quotas: { retainedMessagesMax: 1 } });
    expect([await retain(`small${qos}`, 'a', 'x'), await retain(`small${qos}`, 'b', 'x')]).toEqual([
      200, 503,
    ]);
    expect(await retain('large', 'a', 'x'.repeat(RETAINED_BYTES_MAX))).toBe(503);
  },
);

walkSuite(() => broker);
