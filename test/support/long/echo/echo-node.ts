/**
 * `node echo-node.js SETTINGS` is a cluster host that serves and calls `echo`. It consists only of the parts that
 * node/cluster/cluster.ts uses. It reads commands from standard input and exits when that closes. SIGTERM stops it in
 * order.
 */
import { closeSync, openSync, writeSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { Overlay } from '../../../../src/cluster/overlay/overlay.js';
import type { Client } from '../../../../src/cluster/rpc/client.js';
import type { Reply } from '../../../../src/cluster/rpc/handler.js';
import { RpcHost } from '../../../../src/cluster/rpc/io/rpc-host.js';
import { UnderlayDriver } from '../../../../src/cluster/underlay/io/driver.js';
import { DEFAULT_TIMING } from '../../../../src/cluster/underlay/timing.js';
import { type HostEvent, Underlay } from '../../../../src/cluster/underlay/underlay.js';
import type { Env } from '../../../../src/common/base/env.js';
import { HybridClock } from '../../../../src/common/base/hlc.js';
import { SeededRandom } from '../../sim/random.js';
import type { Line } from './driven-process.js';
import { Load } from './echo-load.js';
import {
  type CommandName,
  type Commands,
  type EchoSettings,
  echo,
  type MemberEvent,
} from './echo-service.js';

const VERSION = '0.0.0';
/** A handler takes this long, so that some call is always in progress when a server dies. */
const SERVICE_MS = 2;
const DRAIN_MS = 5_000;

const settings = JSON.parse(process.argv[2] ?? '') as EchoSettings & { readonly seed: number };
const random = new SeededRandom(settings.seed);

const env: Env = {
  clock: { wallMs: () => Date.now(), monotonicMs: () => performance.now() },
  random,
  log: { debug: () => undefined, info: printLog, warn: printLog, error: printLog },
};

function printLog(fields: object, message: string): void {
  process.stderr.write(`${message} ${JSON.stringify(fields)}\n`);
}

function write(line: Line<MemberEvent>): void {
  process.stdout.write(`${JSON.stringify(line)}\n`);
}

class EchoNode {
  private readonly settings: EchoSettings;
  private readonly overlay: Overlay;
  private readonly driver: UnderlayDriver;
  private readonly journal: number;
  private services!: RpcHost;
  private client!: Client<typeof echo.methods>;
  private load!: Load;

  constructor(settings: EchoSettings) {
    const { name, host, port, seeds } = settings;
    this.settings = settings;
    this.journal = openSync(settings.journal, 'a');
    const clock = new HybridClock();
    const id = 1 + random.u32();
    const address = `${host}:${port}`;
    const underlay = new Underlay(
      { id, name, address, version: VERSION, environment: 'echo', timing: DEFAULT_TIMING },
      env,
    );
    const listener = (output: Parameters<RpcHost['onAgentOutput']>[0]) => this.services.onAgentOutput(output);
    this.overlay = new Overlay({ underlay, env, clock, listener });
    this.driver = new UnderlayDriver(
      {
        machine: this.overlay,
        env,
        clock,
        environment: 'echo',
        sockets: { host, port },
        keys: ['the secret of the echo'],
        seeds,
      },
      { event: event => this.onEvent(event), payload: () => undefined, crdt: () => undefined },
    );
  }

  async start(): Promise<void> {
    const { host, rpcPort } = this.settings;
    this.services = await RpcHost.open({
      self: this.overlay.self.id,
      version: VERSION,
      env,
      host,
      port: rpcPort,
      announcedHost: host,
      tls: undefined,
      overlay: this.overlay,
      overlayUsed: () => this.driver.act(() => undefined),
    });
    this.client = this.services.rpc.client(echo);
    this.load = new Load(this.client, `${this.settings.name}.${this.overlay.self.id}.`);
    await this.driver.start();
  }

  readonly commands: {
    readonly [K in CommandName]: (
      input: Commands[K]['with'],
    ) => Commands[K]['gives'] | Promise<Commands[K]['gives']>;
  } = {
    serve: ({ id }) => {
      this.serve(id);
      return null;
    },
    servers: () =>
      this.services.rpc
        .view(echo.name)
        .servers()
        .map(({ announcement, isLocal, brokenForMs }) => {
          return { id: announcement.id, isLocal, isBroken: brokenForMs >= 0 };
        }),
    hosts: () =>
      this.overlay
        .hosts()
        .map(({ record, state }) => (state === 'alive' ? record.name : `${record.name} (${state})`))
        .sort(),
    ask: ({ method, requests, deadlineMs }) =>
      Promise.all(
        requests.map(async request => {
          const result = await this.client[method].request(request, { deadlineMs });
          return result.kind === 'ok' ? result.value : `${result.kind}: ${result.detail}`;
        }),
      ),
    load: options => {
      this.load.begin(options);
      return null;
    },
    sample: () => this.load.sample(),
    stopLoad: async () => {
      await this.load.stopLoad();
      return this.load.sample();
    },
    outcomes: () => this.load.outcomes(),
  };

  /** Stops in the same order as a real node. */
  async stop(): Promise<void> {
    await this.services.drain(DRAIN_MS);
    await this.driver.leave();
    await this.driver.close();
    await this.services.close();
    closeSync(this.journal);
  }

  private serve(id: string): void {
    const answer = (_request: string, reply: Reply<string>): void => {
      setTimeout(() => reply.done(id), SERVICE_MS);
    };
    const once = (request: string, reply: Reply<string>): void => {
      writeSync(this.journal, `${request}\n`);
      answer(request, reply);
    };
    const handlers = { any: answer, direct: answer, once };
    this.services.own(this.services.rpc.serve(echo, handlers, { id }));
  }

  private onEvent(event: HostEvent): void {
    if (event.kind !== 'joined' && event.kind !== 'gone') return;
    write({ event: { name: event.host.name, kind: event.kind, atMs: Date.now() } });
  }
}

const node = new EchoNode(settings);
await node.start();
process.once('SIGTERM', () => void node.stop().then(() => process.exit(0)));
const lines = createInterface({ input: process.stdin });
lines.on('line', text => {
  const { number, name, input } = JSON.parse(text) as { number: number; name: CommandName; input: never };
  void Promise.resolve(node.commands[name](input)).then(value => write({ answer: number, value }));
});
lines.on('close', () => process.exit(1));
write({ ready: true });
