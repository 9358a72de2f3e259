/** The records that the operator stores in the cluster. Every action must leave them as they are. */
import { writeFileSync } from 'node:fs';
import { expect } from 'vitest';
import { attempt, connackCode } from '../../e2e/client/client.js';
import { passwordsOf } from '../../e2e/config-file.js';
import { eventually } from '../../e2e/deadline.js';
import { loginOf, USER } from './client.js';
import { SMALL_TENANT, TENANTS, type Tenant } from './plan.js';
import type { Site } from './site.js';

const SMALL_LIMITS = { queueMessagesMax: 5 };

export class Records {
  private readonly site: Site;
  /** The part of the answer that each path of the API must have. */
  private readonly expected = new Map<string, object>();
  private requiresLogins = false;

  constructor(site: Site) {
    this.site = site;
  }

  async create(): Promise<void> {
    const api = this.site.api();
    await this.setQuotas(SMALL_TENANT, { connectionsMax: 1000 });
    // Imported users keep their cheap hash, so the fleet's logins take no time.
    const file = this.site.newPath();
    const rows = TENANTS.map(tenant => `${tenant},${passwordsOf(USER).replace(':', ',')}`);
    writeFileSync(file, `tenant,user_id,password_hash\n${rows.join('')}`);
    await this.site.run(this.site.hosts[0]!, 'users', 'import', file);
    for (const tenant of TENANTS) this.expected.set(`/users?tenant=${tenant}`, { items: [{ name: USER }] });
    await api.ask('POST /keys', {}, { name: 'monitor', role: 'viewer' });
    this.expected.set('/keys', { items: [{ name: 'monitor' }] });
    await api.ask('POST /publish', {}, { topic: '$delayed/86400/later', payload: 'tomorrow', qos: 1 });
    this.expected.set('/delayed', { items: [{ topic: 'later' }] });
    await this.check();
  }

  async setQuotas(tenant: Tenant, quotas: object): Promise<void> {
    const settings = tenant === SMALL_TENANT ? { quotas, limits: SMALL_LIMITS } : { quotas };
    this.site.note(`the tenant ${tenant} gets ${JSON.stringify(settings)}`);
    // A lower quota needs consent if a slow disk keeps the node from counting the tenant's sessions in time.
    await this.site.api().ask(`PUT /tenants/${tenant}`, {}, { ...settings, force: true });
    this.expected.set(`/tenants/${tenant}`, settings);
  }

  async defineBridge(name: string, settings: object): Promise<void> {
    await this.define(`bridges/${name}`, { settings });
  }

  async requireLogins(): Promise<void> {
    await this.define('chains/login', { links: [{ kind: 'users' }] });
    for (const node of this.site.hosts.keys()) await eventually(() => this.expectRefusal(node));
    this.requiresLogins = true;
  }

  /** The API answers 503 or warns while a node is late, as it may be on a busy machine. */
  private async define(path: string, body: object): Promise<void> {
    this.site.note(`${path} is defined as ${JSON.stringify(body)}`);
    const answer = await eventually(async () => {
      const one = await this.site.api().once(`PUT /definitions/${path}`, {}, body);
      expect(one.status, JSON.stringify(one.body)).not.toBe(503);
      expect(String(one.body.warnings)).not.toContain('not yet in force');
      return one;
    });
    expect(answer.status, JSON.stringify(answer.body)).toBeLessThan(300);
  }

  private async expectRefusal(node: number): Promise<void> {
    const client = await attempt(this.site.route('acme', node)!.target, {
      ...loginOf('acme'),
      password: 'wrong',
    });
    client.drop();
    expect(connackCode(client), `the answer of node ${node} to a wrong password`).not.toBe(0);
  }

  async check(): Promise<void> {
    if (this.requiresLogins) for (const node of this.site.hosts.keys()) await this.expectRefusal(node);
    for (const node of this.site.hosts.keys())
      for (const [path, part] of this.expected)
        await eventually(async () => {
          const { body } = await this.site.api(node).once(`GET ${path}`);
          expect(body, `${path} on node ${node} answers ${JSON.stringify(body)}`).toMatchObject(part);
        });
  }
}
