/** The node and the outside servers on which one build plays one script, and what an operator sees there. */
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import { connect as openTcp, type Server, type Socket, createServer as tcpServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { timingsAt } from '../../../../src/base/timings.js';
import { RunningCommand } from '../../../cli/command.js';
import { ApiClient } from '../../../e2e/api-client.js';
import { Broker, freePort, type Settings } from '../../../e2e/broker.js';
import { attempt, connackCode, sleep } from '../../../e2e/client/client.js';

const TIME_SCALE = 0.2;
const ENV = { SHOALMQ_TIME_SCALE: String(TIME_SCALE) };
/** Nothing shows that a node has decided not to act. These rounds take 70 seconds at production timing. */
const IDLE_ROUNDS = 14;
/** A question that is still open after this time has no end. It corresponds to 100 seconds. */
const QUESTION_MS = 100_000 * TIME_SCALE;
const OPEN_QUESTION = /\[y\/n][^\n]*$/i;

export type Observation =
  | { readonly kind: 'exit'; readonly value: number | 'no end'; readonly output: string }
  | { readonly kind: 'colour'; readonly value: string; readonly servesGoodClients: boolean }
  | { readonly kind: 'contacts'; readonly value: number };

interface Login {
  readonly clientId?: string;
  readonly username?: string;
  readonly password?: string;
}

/** A port that is closed until `start`. */
interface OutsidePort {
  readonly port: number;
  readonly url: string;
  start(): Promise<unknown>;
  stop(): void;
}

export class Site {
  readonly seen = new Map<string, Observation>();
  broker!: Broker;
  private readonly cli: string;
  private readonly hasTerminal: boolean;
  private readonly folder = mkdtempSync(join(tmpdir(), 'shoalmq-scripts-'));
  private readonly brokers: Broker[] = [];
  private readonly servers: OutsidePort[] = [];
  /** The connections and requests that the outside servers have got. */
  private contacts = 0;

  constructor(cli: string, hasTerminal: boolean) {
    this.cli = cli;
    this.hasTerminal = hasTerminal;
    this.write('shoalmq', `#!/bin/sh\nexec "${process.execPath}" "${cli}" "$@"\n`);
  }

  write(name: string, content: string | object): void {
    const text = typeof content === 'string' ? content : JSON.stringify(content);
    writeFileSync(join(this.folder, name), text, { mode: 0o700 });
  }

  /** Starts an empty node in place of the present one, whose data directory the commands find in `$OLD`. */
  async start(set: Settings = {}): Promise<void> {
    await this.broker?.stop();
    this.broker = new Broker({
      set: { 'admin.port': 0, 'threads.mqtt': 1, 'threads.apply': 1, ...set },
      env: ENV,
    });
    this.broker.cli = this.cli;
    this.brokers.push(this.broker);
    await this.broker.start();
    this.write('node.yaml', { node: { dataDir: this.broker.settings()['node.dataDir'] } });
  }

  httpServer(answer: RequestListener): Promise<OutsidePort> {
    return this.add(createServer(answer).on('request', () => this.contacts++));
  }

  /** Returns a port of this site that leads to a server which all sites share. */
  proxyTo(port: number): Promise<OutsidePort> {
    return this.add(
      tcpServer(near => {
        const far = openTcp(port, '127.0.0.1').on('error', () => near.destroy());
        near.on('error', () => undefined).on('close', () => far.destroy());
        near.pipe(far).pipe(near);
      }),
    );
  }

  private async add(server: Server): Promise<OutsidePort> {
    const port = await freePort();
    const sockets: Socket[] = [];
    server.on('connection', socket => {
      this.contacts++;
      sockets.push(socket);
    });
    this.servers.push({
      port,
      url: `http://127.0.0.1:${port}/`,
      start: () => once(server.listen(port, '127.0.0.1'), 'listening'),
      stop() {
        server.close();
        for (const socket of sockets.splice(0)) socket.destroy();
      },
    });
    return this.servers.at(-1)!;
  }

  /** Runs each line twice in a shell. Nobody types. */
  async run(lines: string): Promise<void> {
    for (const line of lines.trim().split(/\n\s*/))
      for (const turn of ['first', 'second']) this.note(`${turn} "${line}"`, await this.exitOf(line));
  }

  private async exitOf(line: string): Promise<Observation> {
    const OLD = String(this.brokers.at(-2)?.settings()['node.dataDir']);
    const env = { ...ENV, OLD, PATH: `${this.folder}:${process.env.PATH}`, SHOALMQ_CONFIG: 'node.yaml' };
    const command = this.hasTerminal
      ? new RunningCommand('script', ['-qec', line, '/dev/null'], this.folder, env)
      : new RunningCommand('sh', ['-c', `exec ${line}`], this.folder, env);
    const timer = setInterval(
      () => OPEN_QUESTION.test(command.stdout + command.stderr) && command.kill(),
      QUESTION_MS,
    );
    for (const output of [command.child.stdout, command.child.stderr])
      output.on('data', () => timer.refresh());
    const { code, stdout, stderr } = await command.outcome();
    clearInterval(timer);
    return { kind: 'exit', value: code ?? 'no end', output: stdout + stderr };
  }

  /** Returns whether the client is admitted. It then stays connected. */
  async logIn(login: Login = {}): Promise<boolean> {
    return connackCode(await attempt(this.broker, { version: 5, ...login })) === 0;
  }

  /** Leaves the node alone for a while, and returns how often it has contacted its servers meanwhile. */
  async idle(rounds = IDLE_ROUNDS): Promise<number> {
    const before = this.contacts;
    await sleep(rounds * timingsAt(TIME_SCALE).serverRoundMs);
    return this.contacts - before;
  }

  async noteIdleContacts(): Promise<void> {
    await this.idle();
    this.note('contacts of the idle node', { kind: 'contacts', value: await this.idle() });
  }

  async noteColour(when: string, goodClient?: Login): Promise<void> {
    const { health } = (await new ApiClient(this.broker).send('GET /api/v1/status')).body;
    this.note(`status ${when}`, {
      kind: 'colour',
      value: health,
      servesGoodClients: await this.logIn(goodClient),
    });
  }

  private note(label: string, observation: Observation): void {
    this.seen.set(`${this.seen.size + 1}. ${label}`, observation);
  }

  async close(): Promise<void> {
    await this.broker?.stop();
    for (const broker of this.brokers) broker.removeFiles();
    for (const server of this.servers) server.stop();
    rmSync(this.folder, { recursive: true });
  }
}
