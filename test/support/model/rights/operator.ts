/** Changes the records of one run's tenant, and waits until the mqtt thread of every node has them. */
import { isDeepStrictEqual } from 'node:util';
import { ApiClient } from '../../e2e/api-client.js';
import type { Broker } from '../../e2e/broker.js';
import { connect, type TestClient } from '../../e2e/client/client.js';
import { eventually, until } from '../../e2e/deadline.js';
import { type ChangeUser, FIRST_RULES, type SetRules, USERS } from './program.js';

const PASSWORD = 'secret';
const LISTS = ['users', 'access-rules', 'bans'];
const HARMLESS: Readonly<Record<string, number>> = { POST: 409, DELETE: 404 };
export const BACKEND = 'backend';

export class Operator {
  /** A client on each node that may use all topics of the programs. */
  readonly backends: TestClient[] = [];
  private readonly nodes: readonly Broker[];
  private readonly tenant: string;
  /** The passwords that steps have set. Each is new, because the present one would disconnect nobody. */
  private readonly passwords = new Map<string, string>();
  private version = 0;

  constructor(nodes: readonly Broker[], tenant: string) {
    this.nodes = nodes;
    this.tenant = tenant;
  }

  /** Clients may read this topic until the next change has reached their sessions. */
  get probe(): string {
    return `probe/${this.version}`;
  }

  loginOf(user: string): { username: string; password: string; version: 5 } {
    return { username: `${this.tenant}/${user}`, password: this.passwords.get(user) ?? PASSWORD, version: 5 };
  }

  async begin(): Promise<void> {
    for (const user of [...USERS, BACKEND]) {
      await this.send(0, `PUT users/${user}`, { password: PASSWORD });
      await this.send(0, `PUT access-rules/users/${user}`, { rules: FIRST_RULES });
    }
    for (const node of this.nodes)
      this.backends.push(await eventually(() => connect(node, this.loginOf(BACKEND))));
    await this.spread(0);
  }

  async apply(step: SetRules | ChangeUser): Promise<void> {
    const node = step.node % this.nodes.length;
    if (step.do === 'set rules')
      await this.send(node, `PUT access-rules/${step.subject}`, { rules: step.rules });
    else if (step.do === 'ban') await this.send(node, 'POST bans', { kind: 'user', who: step.user });
    else if (step.do === 'unban') await this.send(node, `DELETE bans/user/${step.user}`);
    else if (step.do === 'delete user') await this.send(node, `DELETE users/${step.user}`);
    else {
      const password = `${PASSWORD}-${this.version}`;
      this.passwords.set(step.user, password);
      await this.send(node, `PUT users/${step.user}`, { password });
    }
    await this.spread(node);
  }

  /**
   * Waits until all nodes list the records of node `from`, and then changes one more. A thread gets its records in order,
   * so one that obeys the last has all.
   */
  private async spread(from: number): Promise<void> {
    const listsOf = (node: number) => Promise.all(LISTS.map(list => this.send(node, `GET ${list}`)));
    const wanted = this.nodes.length > 1 && (await listsOf(from));
    for (const node of this.nodes.keys())
      if (node !== from)
        await until('a node has the records', async () => isDeepStrictEqual(await listsOf(node), wanted));
    const ready = `ready/${++this.version}`;
    const allow = (action: string, topic: string) => ({ permission: 'allow', action, topic });
    const rules = [
      allow('all', 'marker/#'),
      allow('publish', 'probe/#'),
      allow('subscribe', this.probe),
      allow('publish', ready),
    ];
    await this.send(from, 'PUT access-rules/all', { rules });
    for (const backend of this.backends)
      await until(
        'a thread has the records',
        async () => (await backend.publish(ready, '', { qos: 1 })) < 0x80,
      );
  }

  /** A ban may exist already and a deletion may find nothing, because every list of steps is a program. */
  private async send(node: number, request: string, body?: object): Promise<unknown> {
    const [method, path] = request.split(' ');
    const answer = await new ApiClient(this.nodes[node]!).send(
      `${method} /api/v1/${path}?tenant=${this.tenant}`,
      body,
    );
    if (answer.status >= 300 && answer.status !== HARMLESS[method!])
      throw new Error(`${request}: ${answer.status} ${JSON.stringify(answer.body)}`);
    return answer.body;
  }
}
