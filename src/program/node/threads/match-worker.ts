import { performance } from 'node:perf_hooks';
import type { MessagePort } from 'node:worker_threads';
import { INTEREST_TICK_MS } from '../../../broker/routes/interest.js';
import { Origin } from '../../../broker/routes/origin.js';
import { RoutesService } from '../../../broker/routes/service.js';
import type { LinkPort } from '../../../cluster/links/io/link-port.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { SteadyClock } from '../../../common/base/io/steady-clock.js';
import { CounterBlock, MATCH_SECONDS, ROUTES } from '../../../common/base/metrics.js';
import { Scope } from '../../../common/base/scope.js';
import { OP } from '../../../common/contract/contract.js';
import { type HostList, MODULE, SOLE_THREAD } from '../../../common/contract/hosts.js';
import { AsyncBell } from '../../../common/rings/io/async-bell.js';
import { TurnLoop } from '../../../common/rings/io/loop.js';
import { Mesh } from '../../../common/rings/mesh.js';
import { hashKeys } from '../../../common/topic/hash.js';
import { sampleRings } from '../metrics/rings.js';
import { QUIET_BEAT_MS, startVitals } from '../metrics/vitals.js';
import { MemoryWatch } from '../process/memory-watch.js';
import { listenForLinks, ThreadLinks } from './links.js';
import {
  envOf,
  pinToCpu,
  post,
  randomU32,
  type StoreControl,
  type StoreWorkerInput,
} from './store-control.js';

const TICK_MS = 1000;
/** The limit on frames in one poll. This many match requests take about 3 ms. */
const POLL_FRAMES_MAX = 1024; // @tiny 1 8

/**
 * Runs the match thread, which knows all filters of the cluster, until it is told to stop. Rejects if an invariant is
 * violated. The thread must then be restarted, and receives all routes again.
 */
export async function runMatchWorker(input: StoreWorkerInput): Promise<void> {
  pinToCpu(input);
  const scope = new Scope();
  try {
    const linkPort = input.remote && scope.own(await listenForLinks(input.config));
    await new MatchWorker(input, scope, linkPort).stopped;
  } finally {
    await scope.close();
  }
}

class MatchWorker {
  readonly stopped: Promise<void>;
  private readonly port: MessagePort;
  private readonly counters: CounterBlock;
  private readonly mesh: Mesh;
  private readonly routes: RoutesService;
  private readonly links: ThreadLinks | undefined;
  private readonly loop: TurnLoop;
  private hasLaggards = false;
  private isOpen = false;
  private stop: () => void = () => undefined;
  private fail: (error: unknown) => void = () => undefined;

  /** `scope` owns everything that the worker opens. */
  constructor(input: StoreWorkerInput, scope: Scope, linkPort?: LinkPort) {
    const { config, part, metrics, mqttPeers } = input;
    this.port = input.port;
    this.counters = new CounterBlock(metrics);
    scope.own(startVitals(this.counters, QUIET_BEAT_MS));
    if (input.memoryWatch) scope.own(new MemoryWatch(input.memoryWatch, part.self, this.counters));
    this.stopped = new Promise((resolve, reject) => {
      this.stop = resolve;
      this.fail = reject;
    });
    scope.own(this.port);
    // A store is read even while its ring is full, because it may be waiting for this thread in the same way.
    const mesh: Mesh = new Mesh(part, new AsyncBell(part), this.onFrame, {
      isHeld: peer => mesh.port(peer)?.congested === true && mqttPeers.includes(peer),
      pollFramesMax: POLL_FRAMES_MAX,
    });
    this.mesh = scope.own(mesh);
    mesh.onDrained = () => this.loop.schedule();
    const env = envOf(this.port, new SteadyClock(input.origin));
    const origin = input.remote && new Origin(input.remote.hosts.self.id);
    if (linkPort !== undefined) this.links = scope.own(this.openLinks(input, linkPort, env));
    this.routes = new RoutesService({
      keys: hashKeys(input.hashSeed),
      shardPeers: mqttPeers,
      storePeers: input.storePeers,
      callIdSeed: randomU32(),
      groupMembersMax: config.limits.sharedGroupMembersMax,
      send: (peer, bytes, start, end) => mesh.send(peer, bytes, start, end),
      cluster: origin && { env, counters: this.counters, origin, wire: this.links!.linkSet },
    });
    this.loop = scope.own(new TurnLoop(mesh, this.endTurn));
    if (this.routes.interest !== null) scope.own(everyTick(INTEREST_TICK_MS, this.guard(this.tickInterest)));
    scope.own(everyTick(TICK_MS, this.guard(this.tick)));
    this.port.on('message', this.onControl);
    post(this.port, { kind: 'ready' });
  }

  private openLinks(
    { config, remote }: StoreWorkerInput,
    port: LinkPort,
    env: ReturnType<typeof envOf>,
  ): ThreadLinks {
    return new ThreadLinks({
      config,
      env,
      port,
      counters: this.counters,
      input: remote!,
      shard: SOLE_THREAD.MATCH,
      // Frames may arrive before the constructor has created the loop.
      schedule: () => (this.loop as TurnLoop | undefined)?.schedule(),
      report: report => post(this.port, report),
      handler: {
        onFrame: (peer, bytes, start, end) => {
          this.routes.interest!.onFrame(peer, bytes, start, end);
          this.loop.schedule();
        },
        onLost: () => undefined, // the host list reports lost hosts
        onReset: peer => this.routes.interest!.reset(peer),
        onDrained: peer => this.routes.interest!.drained(peer),
      },
    });
  }

  /** Wraps `work` so that an exception ends the thread. */
  private guard(work: () => void): () => void {
    return () => {
      try {
        work();
      } catch (error) {
        this.fail(error);
      }
    };
  }

  private readonly onFrame = (peer: number, bytes: Buffer, start: number, end: number): void => {
    try {
      if (bytes[start] !== OP.ROUTES_MATCH) return this.routes.handleFrame(peer, bytes, start, end);
      const startedMs = performance.now();
      this.routes.handleFrame(peer, bytes, start, end);
      this.counters.observe(MATCH_SECONDS, (performance.now() - startedMs) / 1000);
    } catch (error) {
      this.fail(error);
    }
  };

  private readonly endTurn = (): void => {
    try {
      this.routes.endTurn();
    } catch (error) {
      this.loop.close();
      this.fail(error);
      return;
    }
    this.links?.linkSet.flush();
    if (this.routes.isPending) this.loop.schedule();
    if (this.isOpen || this.routes.interest === null || !this.routes.isReady) return;
    this.isOpen = true;
    post(this.port, { kind: 'open' });
  };

  private readonly tickInterest = (): void => {
    this.routes.interest!.tick();
    this.loop.schedule();
  };

  private readonly tick = (): void => {
    this.routes.tick();
    this.counters.values[ROUTES] = this.routes.size;
    const laggards = this.routes.interest?.laggards() ?? [];
    if (laggards.length > 0 || this.hasLaggards) post(this.port, { kind: 'laggards', laggards });
    this.hasLaggards = laggards.length > 0;
    sampleRings(this.mesh, this.counters);
    this.loop.schedule();
  };

  private readonly onControl = (control: StoreControl): void => {
    if (control.kind === 'stop') return this.stop();
    if (control.kind === 'hosts' || control.kind === 'renew-links') {
      this.links?.onControl(control);
      if (control.kind === 'hosts') this.routes.hosts(withMatchThread(control));
    } else {
      this.guard(() => this.routes.peerLost(control.peer))();
      if (control.kind === 'peer-replaced') this.mesh.replace(control.peer, control.link);
      else this.mesh.remove(control.peer);
    }
    this.loop.schedule();
  };
}

/** Keeps the hosts that exchange filters. A node that only stores sessions has a match thread to announce its ranges. */
function withMatchThread(list: HostList): HostList {
  const hosts = list.hosts.filter(({ modules }) => (modules & (MODULE.MQTT | MODULE.INBOX)) !== 0);
  return { ...list, hosts };
}
