/** Brings about a situation, asks Explain, publishes the message, and compares. */
import type { IPublishPacket } from 'mqtt-packet';
import type { Explanation } from '../../../../src/common/clients/clients.js';
import { ApiClient } from '../../e2e/api-client.js';
import type { Broker } from '../../e2e/broker.js';
import { type ConnectOptions, connect, type TestClient, unique } from '../../e2e/client/client.js';
import { eventually, until } from '../../e2e/deadline.js';
import { pathOf } from '../../e2e/operator.js';
import type { FarBroker } from './far-broker.js';
import type { BridgeSituation, ClientSituation, Probe, Situation } from './situation.js';

/** It overdraws a quota of one byte a second for longer than a situation lasts. */
const FILLER = 'f'.repeat(100);
const ALLOW_ALL = { permission: 'allow', action: 'all', topic: '#' };

export interface Result {
  readonly explanation: Explanation;
  /** Says how the broker has contradicted it. */
  readonly fault: string | undefined;
}

abstract class Runner<S extends Situation> {
  protected readonly situation: S;
  protected readonly tenant: string;
  protected readonly clientId: string;
  protected publisher!: TestClient;
  private readonly nodes: readonly Broker[];
  private readonly clients: TestClient[] = [];
  /** The QoS of each copy of the message that has arrived. */
  private readonly arrived: number[] = [];

  constructor(nodes: readonly Broker[], situation: S, tenant: string, clientId: string) {
    this.nodes = nodes;
    this.situation = situation;
    this.tenant = tenant;
    this.clientId = clientId;
  }

  protected abstract arrange(): Promise<void>;
  /** Removes all that keeps a queued message from the receiver. */
  protected abstract release(): Promise<void>;
  /** True if the answer names the QoS of the only copy. */
  protected abstract readonly hasOneCopy: boolean;

  async run(): Promise<Result> {
    try {
      await this.arrange();
      const explanation = await this.explain(this.situation.message);
      await this.publish(this.situation.message);
      return { explanation, fault: await this.contradiction(explanation) };
    } catch (cause) {
      throw new Error(`the run has failed: ${JSON.stringify(this.situation)}`, { cause });
    } finally {
      for (const client of this.clients) client.drop();
    }
  }

  private async contradiction({ verdict, summary, facts }: Explanation): Promise<string | undefined> {
    const { arrived } = this;
    // Only a copy at QoS 1 or 2 can wait for a client.
    const qosMin = verdict === 'later' && this.situation.receiver === 'client' ? 1 : 0;
    const arrives = () =>
      until('it arrives', () => arrived.some(qos => qos >= qosMin)).then(
        () => true,
        () => false,
      );
    const isInTime = verdict !== 'yes' || (await arrives());
    // Nobody acknowledges a message at QoS 0, but this request follows it through the receiver's thread.
    if (verdict !== 'yes') await this.explain(this.situation.message);
    const mayBeChosen = facts.some(fact => fact.includes('another copy at once'));
    const isEarly = verdict === 'later' && arrived.some(qos => qos > 0 || !mayBeChosen);
    await this.release();
    await until('the queue is empty', async () => {
      const { queuedMessages = 0, connection } = await this.api(
        `GET ${pathOf(this.clientId)}`,
        undefined,
        404,
      );
      return queuedMessages + (connection?.inflight ?? 0) === 0;
    });
    if (!isInTime) return 'it did not arrive at once';
    if (isEarly) return 'it arrived at once';
    if (verdict === 'later' && !(await arrives())) return 'it never arrived';
    if (verdict === 'no' && arrived.length > 0) return 'it arrived';
    const isOtherQos = verdict === 'yes' && this.hasOneCopy && !summary.endsWith(`at QoS ${arrived[0]}.`);
    return isOtherQos ? `it arrived at QoS ${arrived[0]}` : undefined;
  }

  protected note({ payload, qos }: IPublishPacket): void {
    if (payload.toString() !== FILLER) this.arrived.push(qos);
  }

  protected explain(message: Probe, tenant = this.tenant): Promise<Explanation> {
    const query = new URLSearchParams(
      Object.entries({ ...message, tenant }).map(([key, value]): [string, string] => [key, `${value}`]),
    );
    return eventually(async () => {
      const answer = await this.api(`GET ${pathOf(this.clientId)}/explain?${query}`);
      if (answer.missing.length > 0) throw new Error('a busy node has not answered');
      return answer;
    });
  }

  /** Resolves when the broker has handled the message, or has disconnected the publisher for it. */
  protected async publish({ topic, qos, payloadBytes }: Probe): Promise<void> {
    try {
      await this.publisher.publish(topic, 'x'.repeat(payloadBytes), { qos });
      await this.publisher.publish('nowhere', '', { qos: 1 });
    } catch (error) {
      if (this.publisher.closed === undefined) throw error;
    }
  }

  protected async fill(topic: string, count: number): Promise<void> {
    for (let at = 0; at < count; at++) await this.publisher.publish(topic, FILLER, { qos: 1 });
  }

  protected async api(request: string, body?: object, harmless = 200) {
    const [method, path] = request.split(' ') as [string, string];
    const query = path.includes('?') || path.startsWith('/tenants') ? '' : `?tenant=${this.tenant}`;
    const node = this.nodes[method === 'GET' ? this.situation.nodes[2] % this.nodes.length : 0]!;
    const answer = await new ApiClient(node).send(`${method} /api/v1${path}${query}`, body);
    if (answer.status >= 300 && answer.status !== harmless)
      throw new Error(`${request}: ${answer.status} ${JSON.stringify(answer.body)}`);
    return answer.body;
  }

  /** Changes the tenant, and waits until all nodes have that and all earlier records. The publisher is new afterwards. */
  protected async configure(settings: object): Promise<void> {
    await this.api(`PUT /tenants/${this.tenant}`, settings);
    const ready = unique('ready');
    const rules = [ready, 't/#', 'fill', 'nowhere'].map(topic => ({ ...ALLOW_ALL, topic }));
    await this.api('PUT /access-rules/users/publisher', { rules });
    for (const node of this.nodes.keys())
      await eventually(async () => {
        const client = await this.connect(node, 'publisher');
        const code = await client.publish(ready, '', { qos: 1 }).finally(() => client.drop());
        if (code >= 0x80) throw new Error('the records have not arrived');
      });
    this.publisher = await this.connect(this.situation.nodes[1], 'publisher');
  }

  protected async connect(node: number, user: string, options?: ConnectOptions): Promise<TestClient> {
    const username = `${this.tenant}/${user}`;
    const client = await connect(this.nodes[node % this.nodes.length]!, { version: 5, username, ...options });
    this.clients.push(client);
    return client;
  }
}

export class ClientRunner extends Runner<ClientSituation> {
  protected readonly hasOneCopy: boolean;
  private receiver!: TestClient;
  /** The packets that a stalled client has not answered. It is undefined while the client answers at once. */
  private held: IPublishPacket[] | undefined;
  private received = 0;

  constructor(nodes: readonly Broker[], situation: ClientSituation) {
    super(nodes, situation, unique('t'), unique('c'));
    this.hasOneCopy = situation.subscriptions.length === 1;
  }

  protected async arrange(): Promise<void> {
    const { state, limits, isOverRate, isOverQueueQuota, areRulesEarly, rules, backlog, tenant } =
      this.situation;
    await this.setRules('allow', areRulesEarly ? rules : [ALLOW_ALL]);
    await this.api('PUT /access-rules/users/rival', { rules: [ALLOW_ALL] });
    const features = { queueQos0: this.situation.queuesQos0 === true };
    await this.configure({ limits, features, quotas: isOverRate ? { bytesOutPerSecondMax: 1 } : {} });
    await this.subscribe();
    if (state === 'stalled') this.held = [];
    this.answer();
    if (state === 'away') await this.receiver.disconnect();
    else {
      await this.fill('fill', 1);
      await until('the first message arrives', () => this.received > 0);
    }
    if (state !== 'reading') await this.fill('fill', backlog);
    await until('the client has settled', async () => {
      const { connected, queuedMessages, connection } = await this.api(`GET ${pathOf(this.clientId)}`);
      return state === 'reading'
        ? queuedMessages + connection.inflight === 0
        : connected === (state === 'stalled');
    });
    await this.setRules('deny', rules);
    await this.configure({ quotas: isOverQueueQuota ? { queuedBytesMax: 0 } : {} });
    await until('the session follows the rules', async () => {
      const { reason } = await super.explain({ topic: 'probe', qos: 0, payloadBytes: 0 });
      return reason === 'denied';
    });
    if (tenant !== 'suspended') return;
    await this.api(`PUT /tenants/${this.tenant}`, { suspended: true });
    await Promise.all([this.publisher.ended(), this.receiver.ended()]);
    for (const node of this.situation.nodes)
      await until('it is suspended', () =>
        this.connect(node, 'publisher').then(
          () => false,
          () => true,
        ),
      );
  }

  private async setRules(probe: 'allow' | 'deny', rules: readonly object[]): Promise<void> {
    const first = [
      { ...ALLOW_ALL, topic: 'fill' },
      { ...ALLOW_ALL, permission: probe, topic: 'probe' },
    ];
    await this.api('PUT /access-rules/users/receiver', { rules: [...first, ...rules] });
  }

  private async open(properties: ClientSituation['properties']): Promise<void> {
    const { nodes, version, isPersistent } = this.situation;
    const session = { clean: !isPersistent, expiry: isPersistent ? 3600 : 0 };
    this.receiver = await this.connect(nodes[0], 'receiver', {
      clientId: this.clientId,
      version,
      properties,
      ...session,
    });
  }

  private async subscribe(): Promise<void> {
    const { subscriptions, properties, rival, nodes } = this.situation;
    await this.open(properties);
    await this.receiver.subscribe(['fill', 'probe'], { qos: 1 });
    for (const { filter, ...options } of subscriptions) await this.receiver.subscribe(filter, options);
    const shared = subscriptions.map(({ filter }) => filter).filter(filter => filter.startsWith('$'));
    if (rival === 'none' || shared.length === 0) return;
    const member = await this.connect(nodes[2], 'rival', { clientId: 'rival', expiry: 3600 });
    await member.subscribe(shared, { qos: 1 });
    if (rival === 'connected') return;
    await member.disconnect();
    await until('the rival has left', async () => !(await this.api('GET /clients/rival')).connected);
  }

  private answer(): void {
    const { receiver } = this;
    receiver.handler = packet => {
      if (packet.cmd === 'pubrel') receiver.send({ cmd: 'pubcomp', messageId: packet.messageId! });
      if (packet.cmd !== 'publish') return;
      this.received++;
      this.note(packet);
      if (this.held?.push(packet) === undefined) this.acknowledge(packet);
    };
    for (const packet of receiver.unread.splice(0)) receiver.handler(packet);
  }

  private acknowledge({ qos, messageId }: IPublishPacket): void {
    if (qos > 0) this.receiver.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId: messageId! });
  }

  protected override explain(message: Probe): Promise<Explanation> {
    return super.explain(message, this.situation.tenant === 'other' ? 'default' : this.tenant);
  }

  protected override async publish(message: Probe): Promise<void> {
    const { topic, qos } = message;
    if (this.situation.tenant === 'own') await super.publish(message);
    else if (this.situation.tenant === 'other')
      await this.api('POST /publish?tenant=default', { topic, qos, payload: '' });
  }

  protected async release(): Promise<void> {
    const { isOverRate, tenant } = this.situation;
    if (isOverRate || tenant === 'suspended')
      await this.configure({ suspended: false, quotas: { bytesOutPerSecondMax: null } });
    const { held = [] } = this;
    this.held = undefined;
    if (this.receiver.closed === undefined) return void held.map(packet => this.acknowledge(packet));
    await this.open({});
    this.answer();
  }
}

/** A bridge has its name as its tenant and as its client id at the far broker. It serves one situation after another. */
export class BridgeRunner extends Runner<BridgeSituation> {
  protected readonly hasOneCopy = true;
  private readonly far: FarBroker;

  constructor(nodes: readonly Broker[], situation: BridgeSituation, far: FarBroker, name: string) {
    super(nodes, situation, name, `$bridge/${name}`);
    this.far = far;
  }

  protected async arrange(): Promise<void> {
    const { isDown, backlog, isOverQueueQuota } = this.situation;
    await this.configure({ quotas: { queuedBytesMax: null } });
    await this.setDown(false);
    this.far.handlers.set(this.tenant, packet => this.note(packet));
    if (isDown) {
      await this.setDown(true);
      await this.fill('t/fill', backlog);
    }
    if (isOverQueueQuota) await this.configure({ quotas: { queuedBytesMax: 0 } });
  }

  protected release(): Promise<void> {
    return this.setDown(false);
  }

  private async setDown(isDown: boolean): Promise<void> {
    this.far.setDown(this.tenant, isDown);
    await until('the bridge follows', async () => {
      const { items } = await this.api('GET /bridges');
      const { state } = items.find(({ name }: { name: string }) => name === this.tenant);
      return (
        state === (isDown ? 'disconnected' : 'connected') &&
        (await this.api(`GET ${pathOf(this.clientId)}`)).connected
      );
    });
  }
}
