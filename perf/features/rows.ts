/** The features that `npm run perf -- features` times, each through the interface that its users call. */
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { cpuSecondsOf, cpuSecondsOfEndedChildren } from '../process-usage.js';
import { freePort, startServer } from '../targets.js';
import {
  Arrivals,
  FILTER,
  type Input,
  openHttpTarget,
  openRemoteBroker,
  post,
  publish,
  subscribe,
} from './traffic.js';

export const SIZES = ['small', 'large'] as const;
export type Size = (typeof SIZES)[number];

export interface Cost {
  readonly seconds: number;
  /** The CPU time of the node, and of the command if there is one. */
  readonly cpuSeconds: number;
}

export interface Feature {
  readonly inputs: Readonly<Record<Size, Input>>;
  /** Returns the cost of each timed step by its name. `root` is a built checkout. */
  measure(root: string, input: Input): Promise<Record<string, Cost>>;
}

/** Fewer messages than a clean session may queue, so that none is dropped. */
const AHEAD_MAX = 500;
const STREAM = { small: { messages: 100_000, bytes: 130 }, large: { messages: 3_000, bytes: 16_000 } };

class Node {
  readonly root: string;
  readonly directory = mkdtempSync(path.join(os.tmpdir(), 'shoalmq-perf-features-'));
  port = 0;
  adminPort = 0;
  private pid = 0;

  private constructor(root: string) {
    this.root = root;
  }

  /** Runs a node for the time of `use`. */
  static async during<T>(root: string, settings: readonly string[], use: (node: Node) => Promise<T>) {
    const node = new Node(root);
    const awaits = ([node.port, node.adminPort] = [await freePort(), await freePort()]);
    const own = [
      `listeners.tcp.port=${node.port}`,
      `admin.port=${node.adminPort}`,
      'listeners.ws.enabled=false',
      'metrics.port=0',
    ];
    const args = node.argumentsOf(['start'], [...own, ...settings]);
    const server = await startServer(node.directory, { command: process.execPath, args, awaits });
    node.pid = server.pid;
    return use(node).finally(server.stop);
  }

  private argumentsOf(words: readonly string[], settings: readonly string[] = []): string[] {
    const all = [`node.dataDir=${path.join(this.directory, 'data')}`, ...settings];
    return [path.join(this.root, 'dist/cli.js'), ...words, ...all.flatMap(one => ['--set', one])];
  }

  async timeCommand(...words: readonly string[]): Promise<Cost> {
    // A node loads its API at the first request.
    await this.call('GET', 'backups');
    return this.time(() =>
      promisify(execFile)(process.execPath, this.argumentsOf(words), { cwd: this.directory }),
    );
  }

  /** Calls the API as the administrator. */
  async call(method: string, route: string, body?: object): Promise<unknown> {
    const token = readFileSync(path.join(this.directory, 'data/admin.token'), 'utf8').trim();
    const request = {
      method,
      headers: { authorization: `Bearer ${token}` },
      body: body ? JSON.stringify(body) : null,
    };
    const response = await fetch(`http://127.0.0.1:${this.adminPort}/api/v1/${route}`, request);
    if (!response.ok) throw new Error(`${method} ${route} has failed: ${await response.text()}`);
    return response.json();
  }

  async time(work: () => Promise<unknown>): Promise<Cost> {
    const cpuSeconds = () => cpuSecondsOf(this.pid) + cpuSecondsOfEndedChildren();
    const [beganMs, cpuBefore] = [performance.now(), cpuSeconds()];
    await work();
    return { seconds: (performance.now() - beganMs) / 1_000, cpuSeconds: cpuSeconds() - cpuBefore };
  }
}

/** Sends messages, and resolves when the node has accepted them. */
type Send = (input: Input) => Promise<void>;

/** Times messages until the last has arrived. As many go ahead, so that Node.js has compiled their path. */
function stream(
  name: string,
  prepare: (node: Node, arrivals: Arrivals) => Promise<Send>,
  inputs: Feature['inputs'] = STREAM,
): Feature {
  const measure = (root: string, input: Input) =>
    Node.during(root, [], async node => {
      const arrivals = new Arrivals();
      const send = await prepare(node, arrivals);
      const pass = async (messages: number) => {
        const total = arrivals.count + messages;
        await send({ ...input, messages });
        await arrivals.reach(total);
      };
      await pass(input.messages);
      return { [name]: await node.time(() => pass(input.messages)) };
    });
  return { inputs, measure };
}

async function toSubscriber({ port }: Node, arrivals: Arrivals): Promise<Send> {
  await subscribe(port, FILTER, arrivals);
  return input => publish(port, input, { ahead: { of: arrivals, max: AHEAD_MAX } });
}

async function toWorker(node: Node, arrivals: Arrivals): Promise<Send> {
  await node.call('PUT', 'queues/crew', { filter: FILTER });
  await subscribe(node.port, `$share/crew/${FILTER}`, arrivals);
  return input => publish(node.port, input);
}

async function withDelay({ port }: Node, arrivals: Arrivals): Promise<Send> {
  await subscribe(port, FILTER, arrivals);
  return input => {
    const max = Math.min(50_000, 2 ** 25 / input.bytes) | 0;
    return publish(port, input, { prefix: '$delayed/1/', ahead: { of: arrivals, max } });
  };
}

function throughBridge(openTarget: (arrivals: Arrivals) => Promise<string>) {
  return async (node: Node, arrivals: Arrivals): Promise<Send> => {
    const url = await openTarget(arrivals);
    await node.call('PUT', 'definitions/bridges/out', { settings: { url, topics: [{ filter: FILTER }] } });
    // The bridge collects only what is published after it has subscribed.
    while (!JSON.stringify(await node.call('GET', 'bridges')).includes('"state":"connected"'))
      await sleep(50);
    return input => publish(node.port, input);
  };
}

async function throughApi(node: Node, arrivals: Arrivals): Promise<Send> {
  await subscribe(node.port, FILTER, arrivals);
  const { secret } = (await node.call('POST', 'keys', { name: 'app', role: 'publisher' })) as {
    secret: string;
  };
  return input => post(node.adminPort, `Basic ${btoa(`app:${secret}`)}`, input);
}

/** Saves the queue of an absent client, and restores it into another node. */
function backUpAndRestore(root: string, input: Input): Promise<Record<string, Cost>> {
  const limits = ['limits.queueMessagesMax=10000000', 'limits.queueBytesMax=16GiB'];
  return Node.during(root, limits, async node => {
    const file = path.join(node.directory, 'backup');
    await subscribe(node.port, FILTER);
    await publish(node.port, input);
    const backup = await node.timeCommand('backup', file);
    const restore = await Node.during(root, limits, empty => empty.timeCommand('restore', file));
    return { backup, restore };
  });
}

export const FEATURES: Readonly<Record<string, Feature>> = {
  subscriber: stream('a clean subscriber', toSubscriber),
  queue: stream('a job queue', toWorker),
  delay: stream('a delay of 1 s', withDelay),
  bridge: stream('a bridge', throughBridge(openRemoteBroker)),
  sink: stream('an HTTP sink', throughBridge(openHttpTarget)),
  api: stream('POST /api/v1/publish', throughApi, { ...STREAM, small: { messages: 20_000, bytes: 130 } }),
  backup: {
    inputs: { small: { messages: 200_000, bytes: 130 }, large: { messages: 200_000, bytes: 1_000 } },
    measure: backUpAndRestore,
  },
};
