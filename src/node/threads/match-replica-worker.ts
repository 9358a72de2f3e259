import { performance } from 'node:perf_hooks';
import { SteadyClock } from '../../base/io/steady-clock.js';
import { CounterBlock, MATCH_SECONDS } from '../../base/metrics.js';
import type { Scope } from '../../base/scope.js';
import { OP } from '../../contract/contract.js';
import { INTEREST_TICK_MS } from '../../routes/interest.js';
import { RoutesReplica } from '../../routes/replica.js';
import { AsyncBell } from '../../shard/io/async-bell.js';
import { TurnLoop } from '../../shard/io/loop.js';
import { Mesh } from '../../shard/mesh.js';
import { hashKeys } from '../../topic/hash.js';
import { sampleRings } from '../metrics/rings.js';
import { startVitals } from '../metrics/vitals.js';
import { everyTick } from './every-tick.js';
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
  let fail: (error: unknown) => void;
  const onFrame = (peer: number, bytes: Buffer, start: number, end: number): void => {
    try {
      if (bytes[start] !== OP.ROUTES_MATCH) return replica.handleFrame(peer, bytes, start, end);
      const startedMs = performance.now();
      replica.handleFrame(peer, bytes, start, end);
      counters.observe(MATCH_SECONDS, (performance.now() - startedMs) / 1000);
    } catch (error) {
      fail(error);
    }
  };
  const isHeld = (peer: number): boolean =>
    peer !== input.matchPeer && mesh.port(input.matchPeer)?.congested === true;
  const mesh: Mesh = scope.own(new Mesh(part, new AsyncBell(part), onFrame, { isHeld }));
  const loop = scope.own(new TurnLoop(mesh, () => undefined));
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
