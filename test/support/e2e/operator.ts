/** Calls /api/v1 as an operator's program would. */
import { expect } from 'vitest';
import { withQuery } from '../../../src/admin/api/calls.js';
import { eventually } from './deadline.js';

type Query = Parameters<typeof withQuery>[1];

export class Operator {
  private readonly host: { readonly port: { readonly url: string; readonly token: string } };

  constructor(host: Operator['host']) {
    this.host = host;
  }

  /** Sends one request, such as `GET /clients`, whatever comes of it. */
  async once(request: string, query: Query = {}, body?: object) {
    const [method, path] = request.split(' ');
    const { url, token } = this.host.port;
    const headers = { Authorization: `Bearer ${token}`, Connection: 'close' };
    const options = { method, headers, body: JSON.stringify(body) };
    const response = await fetch(withQuery(`${url}/api/v1${path}`, query), options);
    const text = await response.text();
    return { status: response.status, body: text === '' ? undefined : JSON.parse(text) };
  }

  /** Waits for an answer in which all nodes took part. On a busy machine a node may miss its two seconds, or lag behind. */
  send(request: string, query: Query = {}, body?: object) {
    return eventually(async () => {
      const answer = await this.once(request, query, body);
      const isRead = request.startsWith('GET');
      expect(answer.body?.error ?? '').not.toMatch(/did not answer or run|just connecting/);
      if (isRead) expect(answer.body.missing ?? []).toEqual([]);
      return answer;
    });
  }

  /** Like `send`, but demands success and returns the body. */
  async ask(request: string, query: Query = {}, body?: object) {
    const answer = await this.send(request, query, body);
    expect(answer.status, JSON.stringify(answer.body)).toBeLessThan(300);
    return answer.body;
  }

  /** Returns all items of a list, by following its cursors. */
  async all(path: string, query: Query = {}) {
    const items = [];
    for (let cursor: string | undefined, isFirst = true; isFirst || cursor !== undefined; isFirst = false) {
      const page = await this.ask(`GET ${path}`, { ...query, cursor });
      expect(page.items.length).toBeLessThanOrEqual(Number(query.limit ?? 100));
      items.push(...page.items);
      cursor = page.cursor;
    }
    return items;
  }

  async ids(query: Query): Promise<string[]> {
    return (await this.all('/clients', query)).map(({ clientId }) => clientId);
  }

  explain(clientId: string, topic: string, query: Query = {}) {
    return this.ask(`GET ${pathOf(clientId)}/explain`, { topic, ...query });
  }

  /** Waits until a client's description matches. */
  sees(clientId: string, expected: object, query: Query = {}) {
    return eventually(async () => {
      const client = await this.ask(`GET ${pathOf(clientId)}`, query);
      expect(client).toMatchObject(expected);
      return client;
    });
  }
}

export function pathOf(clientId: string): string {
  return `/clients/${encodeURIComponent(clientId)}`;
}
