/** A node in a network namespace: its process, the membership events in its log, and its administration port. */

import { type ChildProcess, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import { constants, setPriority } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import type { Finding } from '../../../../src/admin/control/finding.js';
import type { MembersReport } from '../../../../src/admin/ops/members/report.js';
import type { Settings } from '../../e2e/broker.js';
import type { AdminTarget } from '../../e2e/cluster-host.js';
import { DEADLINE_MS } from '../../e2e/deadline.js';
import { keysOfShape, usualShape } from '../../e2e/shapes.js';
import { NODE_FLAGS } from '../../node-flags.js';
import { withSourceFrames } from '../../source-frames.js';
import type { Network, Place } from './network.js';

const CLI = resolve(process.env.SHOALMQ_CLI ?? 'dist/cli.js');
const CLUSTER_PORT = 4800;
export const ADMIN_PORT = 9465;
/** The doctor tries ports that may be silent. */
const ANSWER_TIMEOUT_MS = 10_000;
const LOG_LINES_MAX = 200;

/** Maps the log messages about other hosts to kinds of event. */
const EVENT_KINDS = {
  'a host is in the cluster': 'joined',
  'a host is lost: it does not answer any more; it is looked for': 'failed',
  'a host has left the cluster': 'left',
  'a host is gone: another process lives at its address': 'replaced',
  'a host was evicted by an operator; it stays out until its process starts again': 'evicted',
} as const;

export interface MemberEvent {
  /** The wall-clock time, which all processes of the machine share. */
  readonly atMs: number;
  readonly kind: (typeof EVENT_KINDS)[keyof typeof EVENT_KINDS];
  /** The name of the host that the event is about. */
  readonly host: string;
}

export class NetnsNode implements AdminTarget {
  readonly name: string;
  readonly place: Place;
  /** The events that the node's current process has logged. */
  events: MemberEvent[] = [];
  /** Further variables for the node's environment. */
  env: Readonly<Record<string, string>> = {};
  readonly dataDir: string;
  private readonly network: Network;
  private readonly settings: readonly string[];
  private child: ChildProcess | undefined;
  private exited: Promise<void> = Promise.resolve();
  /** The log lines of all the node's processes that report the death of a thread. */
  readonly threadDeaths: string[] = [];
  private lines: string[] = [];
  private partialLine = '';

  constructor(network: Network, name: string, place: Place, seeds: readonly string[], more: Settings = {}) {
    this.network = network;
    this.name = name;
    this.place = place;
    this.dataDir = String(more['node.dataDir'] ?? join(network.files, name));
    const set = {
      'node.name': name,
      'node.dataDir': this.dataDir,
      'cluster.host': place.ip,
      'cluster.port': CLUSTER_PORT,
      'cluster.insecure': true,
      'cluster.seeds': seeds.map(ip => `${ip}:${CLUSTER_PORT}`).join(','),
      'admin.host': place.ip,
      'admin.port': ADMIN_PORT,
      // The nodes run as few threads as possible, because up to seven of them share the machine.
      ...keysOfShape(usualShape(2)),
      'threads.pin': 'off',
      'listeners.ws.enabled': false,
      'metrics.enabled': false,
      'sys.intervalSeconds': 0,
      'storage.durability': 'async',
      'log.format': 'json',
      ...more,
    };
    this.settings = Object.entries(set).flatMap(([key, value]) => ['--set', `${key}=${value}`]);
  }

  get isRunning(): boolean {
    return this.child !== undefined;
  }

  /** Lets the main thread, which answers probes, run before the other work of this machine until the node ends. */
  raisePriority(): void {
    setPriority(this.child!.pid!, constants.priority.PRIORITY_HIGH);
  }

  /** Resolves when the node has opened its ports. */
  async start(): Promise<void> {
    const command = [process.execPath, ...NODE_FLAGS, CLI, 'start', ...this.settings];
    const args = ['netns', 'exec', this.place.namespace, ...command];
    const env = { ...process.env, ...this.env, SHOALMQ_CLUSTER__KEY: `the secret of ${this.network.bridge}` };
    const child = spawn('ip', args, { stdio: ['ignore', 'pipe', 'pipe'], env });
    this.child = child;
    this.events = [];
    const gone = new Promise<void>(done => child.once('exit', () => done()));
    this.exited = gone.then(() => {
      if (this.child === child) this.child = undefined;
    });
    const announced = new Promise<void>(done => {
      child.stdout.on('data', (bytes: Buffer) => {
        this.keep(bytes.toString());
        if (bytes.includes('of the cluster')) done();
      });
    });
    child.stderr.on('data', (bytes: Buffer) => this.read(bytes.toString()));
    const guard = setTimeout(() => child.kill('SIGKILL'), DEADLINE_MS);
    const isReady = await Promise.race([announced.then(() => true), gone.then(() => false)]);
    clearTimeout(guard);
    if (!isReady) throw new Error(`${this.name} did not start:\n${this.log()}`);
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.child?.kill(signal);
  }

  async kill9(): Promise<void> {
    this.child?.kill('SIGKILL');
    await this.exited;
  }

  /** Stops the node in order, so that it leaves the cluster. */
  async stop(): Promise<void> {
    const { child } = this;
    if (child === undefined) return;
    child.kill('SIGTERM');
    const guard = setTimeout(() => child.kill('SIGKILL'), DEADLINE_MS);
    await this.exited;
    clearTimeout(guard);
  }

  // -- Log and administration port -------------------------------------------------------------------------

  private read(text: string): void {
    const lines = (this.partialLine + text).split('\n');
    this.partialLine = lines.pop()!;
    for (const line of lines) {
      this.keep(line);
      if (!line.startsWith('{')) continue;
      const { msg, time, host } = JSON.parse(line) as { msg?: string; time: number; host?: string };
      const kind = EVENT_KINDS[msg as keyof typeof EVENT_KINDS];
      if (kind !== undefined) this.events.push({ atMs: time, kind, host: host! });
    }
  }

  private keep(text: string): void {
    if (text.includes('a thread died')) this.threadDeaths.push(text);
    this.lines.push(text.trimEnd());
    if (this.lines.length > LOG_LINES_MAX) this.lines = this.lines.slice(-LOG_LINES_MAX);
  }

  log(): string {
    return this.lines.map(line => `  | ${withSourceFrames(line)}`).join('\n');
  }

  members(): Promise<MembersReport> {
    return this.ask('GET', '/cluster/members');
  }

  async findings(): Promise<string[]> {
    const { findings } = await this.ask<{ findings: Finding[] }>('GET', '/cluster/doctor');
    // The tests reach this port over the network without TLS, which the doctor always notes.
    return findings.map(({ what }) => what).filter(what => !what.startsWith('The administration port'));
  }

  async evict(name: string): Promise<void> {
    await this.ask('POST', '/cluster/evict', { name });
  }

  /** Sends a request to the administration port through the relay, with the token or with `KEY:SECRET`. */
  async ask<T>(
    method: 'GET' | 'POST' | 'PUT' | 'DELETE',
    path: string,
    body?: object,
    key?: string,
  ): Promise<T> {
    const { ip } = this.place;
    const token = readFileSync(join(this.dataDir, 'admin.token'), 'utf8').trim();
    const Authorization = key === undefined ? `Bearer ${token}` : `Basic ${btoa(key)}`;
    return new Promise((done, fail) => {
      const request = http.request(
        {
          socketPath: join(this.network.files, `${ip}.sock`),
          method,
          path,
          agent: false,
          timeout: ANSWER_TIMEOUT_MS,
          headers: { Host: `${ip}:${ADMIN_PORT}`, Authorization },
        },
        response => {
          const parts: Buffer[] = [];
          response.on('data', part => parts.push(part));
          response.on('error', fail);
          response.on('end', () => {
            const text = Buffer.concat(parts).toString();
            if (response.statusCode === 200) done(JSON.parse(text) as T);
            else if (response.statusCode === 204) done(undefined as T);
            else fail(new Error(`${this.name} answers ${path} with ${response.statusCode} ${text}`));
          });
        },
      );
      request.on('error', fail);
      request.on('timeout', () => request.destroy(new Error(`${this.name} does not answer ${path}`)));
      request.end(body === undefined ? undefined : JSON.stringify(body));
    });
  }
}

/** Runs relay.ts, which makes one port of each host reachable as the Unix socket `IP.sock` in `files`. */
export class Relay {
  private readonly child: ChildProcess;

  private constructor(child: ChildProcess) {
    this.child = child;
  }

  static async open(bridge: string, files: string, ips: readonly string[], port: number): Promise<Relay> {
    const script = join(dirname(CLI), 'test/support/cluster/netns/relay.js');
    const args = ['netns', 'exec', bridge, process.execPath, script, files, String(port), ...ips];
    const child = spawn('ip', args, { stdio: ['pipe', 'pipe', 'inherit'] });
    await new Promise<void>((done, fail) => {
      child.stdout.once('data', () => done());
      child.once('exit', code => fail(new Error(`the relay ended with ${code}`)));
    });
    return new Relay(child);
  }

  async close(): Promise<void> {
    const gone = new Promise<void>(done => this.child.once('exit', () => done()));
    this.child.kill('SIGTERM');
    await gone;
  }
}
