import { SteadyClock } from '../../base/io/steady-clock.js';
import { CounterBlock } from '../../base/metrics.js';
import type { Scope } from '../../base/scope.js';
import { INTEREST_TICK_MS } from '../../routes/interest.js';
import { RoutesReplica } from '../../routes/replica.js';
import { AsyncBell } from '../../shard/io/async-bell.js';
import { TurnLoop } from '../../shard/io/loop.js';
import { Mesh } from '../../shard/mesh.js';
import { hashKeys } from '../../topic/hash.js';
import { sampleRings } from '../metrics/rings.js';
import { startVitals } from '../metrics/vitals.js';
import { everyTick } from './every-tick.js';
import { timingLookUps } from './match-timing.js';
import { post, type StoreControl, type StoreWorkerInput } from './store-control.js';

/**
 * Runs a match thread other than the first until it is told to stop. Rejects if an invariant is violated. `scope` owns
 * everything that it opens.
 *
 * While its ring to the primary is full, a replica stops reading its mqtt threads. It always reads the primary, because
 * otherwise each could wait for the other.
 */
export function runMatchReplica(input: StoreWorkerInput, scope: Scope): Promise<void> {
  const { port, part, mqttPeers } = input;
  const counters = new CounterBlock(input.metrics);
  const clock = new SteadyClock(input.origin);
  scope.own(startVitals(counters));
  scope.own(port);
  const replica = new RoutesReplica({
    keys: hashKeys(input.hashSeed),
    groupMembersMax: input.config.limits.sharedGroupMembersMax,
    shardPeers: mqttPeers,
    storePeers: input.storePeers,
    primary: input.matchPeer,
    served: mqttPeers.filter(peer => input.replicaOf.get(peer) === part.self),
    send: (peer, bytes, start, end) => mesh.send(peer, bytes, start, end),
    monotonicMs: () => clock.elapsedMs(),
  });
  const handle = timingLookUps(counters, replica);
  let fail: (error: unknown) => void;
  const onFrame = (peer: number, bytes: Buffer, start: number, end: number): void => {
    try {
      handle(peer, bytes, start, end);
    } catch (error) {
      fail(error);
    }
  };
  const isHeld = (peer: number): boolean =>
    peer !== input.matchPeer && mesh.port(input.matchPeer)?.congested === true;
  const mesh: Mesh = scope.own(new Mesh(part, new AsyncBell(part), onFrame, { isHeld }));
  const loop: TurnLoop = scope.own(new TurnLoop(mesh, () => replica.endTurn() && loop.schedule()));
  mesh.onDrained = loop.schedule;
  scope.own(
    everyTick(INTEREST_TICK_MS, () => {
      replica.tick();
      sampleRings(mesh, counters);
    }),
  );
  return new Promise((resolve, reject) => {
    fail = reject;
    port.on('message', (control: StoreControl) => {
      if (control.kind === 'stop') return resolve();
      if (control.kind !== 'peer-replaced') return;
      replica.peerLost(control.peer);
      mesh.replace(control.peer, control.link);
      loop.schedule();
    });
    post(port, { kind: 'ready' });
  });
}
