/** A broker in this process whose chains come from a real configuration, and the servers and files that they use. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingHttpHeaders, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished, vi } from 'vitest';
import { openAuth } from '../../../../../../src/broker/auth/io/open-auth.js';
import { loadConfig } from '../../../../../../src/broker/config/config.js';
import type { TopicRule } from '../../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../mqtt/harness.js';
import type { TestClient } from '../../mqtt/test-client.js';

export const NOW_SECONDS = 1_700_000_000;
/** Connected clients are checked once a second. */
export const SOON_MS = 1100;

export function fileWith(text: string | Buffer, name = 'file'): string {
  const directory = mkdtempSync(join(tmpdir(), 'shoalmq-chain-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, name), text);
  return join(directory, name);
}

export function configWith(auth: object) {
  const values = Object.fromEntries(Object.entries(auth).map(([key, value]) => [`auth.${key}`, value]));
  return loadConfig({ set: [], env: {}, values });
}

export async function startRig(settings: object) {
  const nothing = () => undefined;
  const auth = await openAuth(configWith(settings), {
    clock: { wallMs: () => broker.wallMs, monotonicMs: () => broker.monotonicMs },
    random: { u32: () => 0 },
    log: { debug: nothing, info: nothing, warn: nothing, error: nothing },
  });
  const broker: Broker = new Broker({
    authenticator: auth.authenticator,
    authorizer: auth.authorizer,
    ...(auth.observer && { observer: auth.observer }),
  });
  broker.shards[0]!.sessions.willRights.permitIssuer = () => auth.issuePermit;
  onTestFinished(async () => {
    broker.close();
    await auth.close();
  });
  let clients = 0;

  /** Lets the broker work until `check` no longer throws. */
  const until = <T>(check: () => T) =>
    vi.waitFor(
      () => {
        broker.pump();
        return check();
      },
      { interval: 2, timeout: 20_000 },
    );
  const next = (client: TestClient, cmd: string) => until(() => client.take(cmd));
  return {
    auth,
    broker,
    until,
    next,
    /** Returns the client with its CONNACK, whether it is admitted or not. */
    async login(username?: string, password?: string, more: object = {}) {
      const client = broker.socket();
      client.sendConnect({ clientId: `c${++clients}`, username, password, ...more });
      client.connack = await next(client, 'connack');
      return Object.assign(client, { code: client.connack.reasonCode ?? client.connack.returnCode });
    },
    async publish(client: TestClient, topic: string, more: object = {}): Promise<boolean> {
      client.sendPublish(topic, topic, { qos: 1, ...more });
      return (await next(client, 'puback')).reasonCode !== 0x87;
    },
    async subscribe(client: TestClient, filter: string): Promise<boolean> {
      client.sendSubscribe(filter);
      return (await next(client, 'suback')).granted[0] < 0x80;
    },
    lastLine: () => broker.log.findLast(({ level }) => level === 'info')!,
  };
}

export interface Seen {
  readonly url: string;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

/** Starts a real server. `answer` returns a JSON body, a status, or undefined if it responds by itself or never. */
export async function serve(answer: (request: Seen, response: ServerResponse) => unknown) {
  const seen: Seen[] = [];
  const state = { url: '', seen, connections: 0, stop: () => server.close().closeAllConnections() };
  const used = new Set();
  const server = createServer((request, response) => {
    // A probe connects without a request, and is not part of the pool.
    state.connections = used.add(request.socket).size;
    let text = '';
    request.setEncoding('utf8').on('data', piece => (text += piece));
    request.on('end', async () => {
      seen.push({ url: request.url!, headers: request.headers, text });
      const result = await answer(seen.at(-1)!, response);
      if (typeof result === 'number') response.writeHead(result).end();
      else if (result !== undefined) response.end(JSON.stringify(result));
    });
  });
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  onTestFinished(state.stop);
  state.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return state;
}

/** Returns the placeholder of that name. */
export const $ = (name: string) => `\${${name}}`;

/**
 * Starts a rig whose rights are the stored rules, then a server if `answer` is given, and then the `later` links.
 * `answer` returns a result or a status. The client `backend` may do everything.
 */
export async function startRulesRig(
  answer?: (topic: string) => string | number,
  settings: object = {},
  later: object[] = [],
) {
  const asked: string[] = [];
  const rights: object[] = [{ kind: 'rules' }];
  if (answer !== undefined) {
    const { url } = await serve(({ text }) => {
      const { topic } = JSON.parse(text);
      asked.push(topic);
      const result = answer(topic);
      return typeof result === 'number' ? result : { result };
    });
    rights.push({ kind: 'http', url, body: { topic: $('topic'), action: $('action') }, cacheSeconds: 0 });
  }
  const rig = await startRig({ rights: [...rights, ...later], ...settings });
  /** Replaces a user's rules, which may be texts such as `allow all a/#`, and waits until they apply. */
  const grant = (name: string, ...rules: (string | TopicRule)[]) => {
    const parsed = rules.map(rule => {
      if (typeof rule !== 'string') return rule;
      const [permission, action, ...topic] = rule.split(' ');
      return { permission, action, topic: topic.join(' ') } as TopicRule;
    });
    rig.auth.stored.rules!.set({ tenant: 'default', kind: 'user', name }, parsed);
    rig.broker.advance(SOON_MS);
  };
  grant('backend', 'allow all #');
  return { ...rig, asked, grant, backend: await rig.login('backend', 'secret') };
}
