/** A fleet that takes longer to attach than any request may wait. All times are virtual. */
import { expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { ATTACHES_MAX } from '../../../src/storage/inbox/attach/attach-lines.js';
import { LONG } from '../../support/e2e/tiers.js';
import { randomFor } from '../../support/seed.js';
import { ClientSocket } from '../../support/sim/devices/socket.js';
import { DeviceWorld } from '../../support/sim/devices/world.js';

const PERSISTENT = { protocolVersion: 5, clean: false, properties: { sessionExpiryInterval: 3600 } };
const willOf = (at: number) => ({ topic: `device ${at}`, payload: 'offline', qos: 1, retain: true });

it('a line of CONNECTs that outlasts all time-outs on slow disks is admitted whole', LONG, () => {
  const world = new DeviceWorld(randomFor('line').u32(), 3).form();
  const watcher = new ClientSocket(world.nodes[1]!);
  watcher.up({ cmd: 'connect', protocolVersion: 5, clientId: 'watcher', clean: true, keepalive: 0 });
  watcher.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '#', qos: 0 }] });
  for (const node of world.nodes) world.slowDisk(node, 500);
  const sockets = Array.from({ length: 30 * ATTACHES_MAX }, () => new ClientSocket(world.nodes[0]!));
  for (const [at, socket] of sockets.entries())
    socket.up({ cmd: 'connect', clientId: `device ${at}`, keepalive: 0, will: willOf(at), ...PERSISTENT });
  const isAnswered = () => sockets.every(({ received }) => received.length > 0);
  const tookMs = world.until(() => (isAnswered() ? undefined : 'some CONNECTs still wait'), 200_000);
  expect(tookMs).toBeGreaterThan(TIMINGS.refuseAfterMs);
  expect(sockets.filter(({ received }) => received[0].reasonCode !== 0)).toHaveLength(0);
  world.time.run(1000);
  expect(watcher.received.map(({ cmd }) => cmd)).toEqual(['connack', 'suback']);
});
