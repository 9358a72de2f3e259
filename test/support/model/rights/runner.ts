/** Plays a program in a tenant of its own, and compares the result of each step with the model. */
import type { IPublishPacket } from 'mqtt-packet';
import type { Broker } from '../../e2e/broker.js';
import { attempt, connackCode, connect, type TestClient, unique } from '../../e2e/client/client.js';
import { until } from '../../e2e/deadline.js';
import { BACKEND, Operator } from './operator.js';
import {
  type ChangeUser,
  CLIENTS,
  type ClientName,
  type Connect,
  keyOf,
  type Program,
  type Publish,
  type SetRules,
  type Step,
  type Subscribe,
  type Visit,
} from './program.js';
import { type Due, Server, WILL_QOS } from './server.js';

/** Each node must have one mqtt thread, and the settings of `rightsSettings`. */
export interface Deployment {
  readonly nodes: readonly Broker[];
  readonly takesWider: boolean;
}

/** The broker has done something that the model does not allow. */
export class Violation extends Error {
  readonly rule: 'answer' | 'missing' | 'forbidden' | 'forbidden queued' | 'forbidden will';

  constructor(rule: Violation['rule'], text: string) {
    super(`${rule}: ${text}`);
    this.rule = rule;
  }
}

const HOUR_SECONDS = 3600;
const MARKER = 'marker/step';
const RETAINED_MARKER = 'marker/retained';
const END_MARKER = 'marker/end';

export async function runProgram(program: Program, deployment: Deployment): Promise<Violation | undefined> {
  const runner = new Runner(deployment);
  try {
    await runner.play(program);
    return undefined;
  } catch (error) {
    if (error instanceof Violation) return error;
    throw new Error(`the run has failed ${runner.place}: ${JSON.stringify(program)}`, { cause: error });
  } finally {
    runner.destroy();
  }
}

class Runner {
  place = 'at its start';
  private readonly nodes: readonly Broker[];
  private readonly operator: Operator;
  private readonly model: Server;
  private readonly online = new Map<ClientName, TestClient>();
  /** The sessions that subscribe to the markers. */
  private readonly marked = new Set<ClientName>();
  private lastNumber = 0;

  constructor({ nodes, takesWider }: Deployment) {
    this.nodes = nodes;
    this.operator = new Operator(nodes, unique('t'));
    this.model = new Server(takesWider);
  }

  async play(program: Program): Promise<void> {
    await this.operator.begin();
    const watcher = this.backend(0);
    await watcher.subscribe(['w/#', END_MARKER], { qos: 1 });
    await watcher.publish(RETAINED_MARKER, RETAINED_MARKER, { qos: 1, retain: true });
    for (const [at, step] of program.entries()) {
      this.place = `in step ${at + 1} (${step.do})`;
      await this.playStep(step);
    }
    this.place = 'at the end';
    // The server handles the will of a session before it accepts the next one with that client id.
    for (const client of CLIENTS) {
      this.model.end(client);
      const last = await connect(this.nodes[0]!, { ...this.operator.loginOf(BACKEND), clientId: client });
      await this.online.get(client)?.ended();
      await last.publish(END_MARKER, client, { qos: 1 });
      await last.disconnect();
    }
    const due = this.model.wills.map(payload => ({ payload, isOptional: false }));
    this.compare('the watcher of wills', await receiveUntil(watcher, CLIENTS), due, 'forbidden will');
  }

  destroy(): void {
    for (const socket of [...this.online.values(), ...this.operator.backends]) socket.drop();
  }

  private async playStep(step: Step): Promise<void> {
    switch (step.do) {
      case 'connect':
        return this.connect(step);
      case 'visit':
        return this.visit(step);
      case 'subscribe':
        return this.subscribe(step);
      case 'publish':
        return this.publish(step);
      case 'hang up':
        await this.hangUp(step.client);
        // The marker is now first in the queue, so a visit that does not acknowledge it holds back all later messages.
        return void (await this.settle(0));
      default:
        return this.operate(step);
    }
  }

  // Steps

  private async connect(step: Connect): Promise<void> {
    const { client, node } = step;
    const socket = await this.open(step);
    if (socket === undefined) return;
    if (!socket.connack.sessionPresent) this.marked.delete(client);
    if (!this.marked.has(client)) await socket.subscribe(MARKER, { qos: 1 });
    this.marked.add(client);
    await this.settle(node, 'forbidden queued');
    this.model.acknowledge(client);
  }

  private async visit(step: Visit): Promise<void> {
    const { client, key } = step;
    const socket = await this.open({ ...step, isPersistent: true }, { receiveMaximum: 1 });
    if (socket === undefined) return;
    if (!socket.connack.sessionPresent) this.marked.delete(client);
    await socket.unsubscribe(key);
    this.model.unsubscribe(client, key);
    await this.hangUp(client);
    const got = socket.unread.filter(packet => packet.cmd === 'publish').filter(isOfProgram);
    const due = this.model.takeDue(client).map(({ payload }) => ({ payload, isOptional: true }));
    this.compare(client, got, due, 'forbidden queued');
  }

  /** Returns the new connection, or undefined if it is refused. */
  private async open(step: Omit<Connect, 'do'>, properties = {}): Promise<TestClient | undefined> {
    const { client, user, node, isPersistent, will } = step;
    const payload = `${will?.topic} ${++this.lastNumber}`;
    const willProperties = { willDelayInterval: will?.isDelayed ? HOUR_SECONDS : 0 };
    const socket = await attempt(this.nodes[node % this.nodes.length]!, {
      ...this.operator.loginOf(user),
      clientId: client,
      clean: !isPersistent,
      expiry: isPersistent ? HOUR_SECONDS : 0,
      properties,
      ...(will && { will: { topic: will.topic, payload, qos: WILL_QOS, properties: willProperties } }),
    });
    if (!this.expectAnswer(connackCode(socket), this.model.connect(step, payload))) return void socket.drop();
    await this.online.get(client)?.ended();
    this.online.set(client, socket);
    return socket;
  }

  private async subscribe(step: Subscribe): Promise<void> {
    const socket = this.online.get(step.client);
    if (socket === undefined) return;
    const [code] = await socket.subscribe(keyOf(step), { qos: step.qos });
    this.expectAnswer(code!, this.model.subscribe(step));
    await socket.subscribe(RETAINED_MARKER, { qos: 1 });
    const got = await receiveUntil(socket, [RETAINED_MARKER]);
    this.compare(step.client, got, this.model.takeDue(step.client), 'forbidden');
  }

  private async publish({ node, topics, qos, retain }: Publish): Promise<void> {
    for (const topic of topics) {
      const payload = `${topic} ${++this.lastNumber}`;
      this.model.publish({ topic, payload, qos }, retain);
      await this.backend(node).publish(topic, payload, { qos, retain });
    }
    await this.settle(node);
  }

  private async hangUp(client: ClientName): Promise<void> {
    this.model.hangUp(client);
    await this.online.get(client)?.hangUp();
    this.online.delete(client);
  }

  /** Makes a change, and waits until each client is disconnected or has lost a right that the change takes from all. */
  private async operate(step: SetRules | ChangeUser): Promise<void> {
    const { probe } = this.operator;
    const countProbes = async () => {
      await this.backend(0).publish(probe, probe);
      return (await this.settle(0)).filter(({ topic }) => topic === probe).length;
    };
    const probed = step.do === 'set rules' ? [...this.online.values()] : [];
    for (const socket of probed) await socket.subscribe(probe);
    if (probed.length > 0) await countProbes();
    await this.operator.apply(step);
    if (step.do === 'set rules') this.model.setRules(step);
    else this.model.changeUser(step);
    if (probed.length > 0)
      await until('the sessions have the new rules', async () => (await countProbes()) === 0);
    for (const socket of probed) await socket.unsubscribe(probe);
    for (const [client, socket] of this.online) {
      if (this.model.isOnline(client)) continue;
      await socket.ended();
      this.online.delete(client);
    }
  }

  // Checks

  /** Sends markers behind the messages of a node's backend, checks what has arrived before them, and returns that. */
  private async settle(node: number, rule: Violation['rule'] = 'forbidden'): Promise<IPublishPacket[]> {
    const markers = [`${++this.lastNumber}`, `${++this.lastNumber}`];
    await this.backend(node).publish(MARKER, markers[0]!, { qos: 1 });
    await this.backend(node).publish(MARKER, markers[1]!);
    const all: IPublishPacket[] = [];
    for (const [client, socket] of this.online) {
      const got = await receiveUntil(socket, markers);
      this.compare(client, got, this.model.takeDue(client), rule);
      all.push(...got);
    }
    return all;
  }

  private compare(
    who: string,
    got: readonly IPublishPacket[],
    due: readonly Due[],
    rule: Violation['rule'],
  ): void {
    const left = due.toSorted((one, other) => Number(one.isOptional) - Number(other.isOptional));
    for (const { payload } of got.filter(isOfProgram)) {
      const at = left.findIndex(one => one.payload === `${payload}`);
      if (at < 0) throw new Violation(rule, `${who} got "${payload}" ${this.place}`);
      left.splice(at, 1);
    }
    const missing = left.find(({ isOptional }) => !isOptional);
    if (missing !== undefined)
      throw new Violation('missing', `${who} lacks "${missing.payload}" ${this.place}`);
  }

  private expectAnswer(code: number, isAllowed: boolean): boolean {
    if (code < 0x80 !== isAllowed)
      throw new Violation('answer', `the code is 0x${code.toString(16)} ${this.place}`);
    return isAllowed;
  }

  private backend(node: number): TestClient {
    return this.operator.backends[node % this.nodes.length]!;
  }
}

function isOfProgram({ topic }: IPublishPacket): boolean {
  return !/^(marker|probe)\//.test(topic);
}

/** Receives messages until all markers have come, and waits until the server has read the acknowledgements. */
async function receiveUntil(socket: TestClient, markers: readonly string[]): Promise<IPublishPacket[]> {
  const got: IPublishPacket[] = [];
  while (!markers.every(marker => got.some(({ payload }) => `${payload}` === marker)))
    got.push(await socket.receive());
  await socket.ping();
  return got;
}
