/**
 * A green status means that the broker works. Each row breaks one outside server of a real node. The status
 * must name the cause, a shipped alert must fire on the node's metrics, and both must clear after the repair.
 *
 * The node probes regularly, and no client acts unless only a request shows the row's fault. Add a row for each new kind.
 */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { freePort, get } from '../../support/e2e/broker.js';
import { attempt, connackCode } from '../../support/e2e/client/client.js';
import { at, FileBroker } from '../../support/e2e/config-file.js';
import { eventually } from '../../support/e2e/deadline.js';
import { ANN } from '../../support/e2e/definitions.js';
import type { SinkTarget } from '../../support/e2e/http-target.js';
import { Mosquitto } from '../../support/long/bridge-rig.js';
import { Kafka, lacksKafka } from '../../support/long/sinks/kafka.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';
import { lacksProgram } from '../../support/requirements.js';
import { $ } from '../../support/unit/broker/auth/chain/rig.js';

interface Breakable {
  readonly settings: { readonly url?: string };
  break(): unknown;
  repair(): unknown;
}

/** A way in which one kind of server fails. */
interface Fault {
  readonly name: string;
  readonly cause: RegExp;
  /** True if only a request shows the fault. */
  readonly needsClient?: boolean;
  readonly lacks?: () => boolean;
  start(): Promise<Breakable>;
}

/** A purpose for which the broker uses a server. */
interface Use {
  readonly subject: string;
  readonly alert: string;
  configOf(settings: Breakable['settings']): object;
}

const GONE = /ECONNREFUSED/;

async function running<Target extends Pick<SinkTarget, 'start' | 'remove'>>(target: Target): Promise<Target> {
  onTestFinished(() => target.remove());
  await target.start();
  return target;
}

function killable(target: SinkTarget): Breakable {
  return { settings: target.settings('out'), break: () => target.kill(), repair: () => target.start() };
}

/** The server's one answer suits every use. It is broken by `failure`, or else by closing its port. */
async function startHttp(failure?: number | 'silence'): Promise<Breakable> {
  let isBroken = false;
  const port = await freePort();
  const server = createServer((request, response) => {
    const status = isBroken ? failure! : 200;
    request.resume();
    if (status !== 'silence') response.writeHead(status).end('{"result": "allow", "keys": []}');
  });
  const listen = () => once(server.listen(port, '127.0.0.1'), 'listening');
  const close = () => server.close().closeAllConnections();
  const settings = { url: `http://127.0.0.1:${port}/` };
  onTestFinished(close);
  await listen();
  if (failure === undefined) return { settings, break: close, repair: listen };
  return { settings, break: () => (isBroken = true), repair: () => (isBroken = false) };
}

async function startPostgres(): Promise<Postgres> {
  const postgres = await running(new Postgres());
  await postgres.query("create table account as select 'ann' username, 'x' password_hash, '#' topic");
  return postgres;
}

const HTTP_DOWN: Fault = { name: 'an HTTP server is down', cause: GONE, start: () => startHttp() };
const HTTP_ERROR: Fault = {
  name: 'an HTTP server answers 503',
  cause: /503/,
  needsClient: true,
  start: () => startHttp(503),
};
const HTTP_SILENT: Fault = {
  name: 'an HTTP server hangs',
  cause: /within \d+ ms/,
  needsClient: true,
  start: () => startHttp('silence'),
};
const POSTGRES_DOWN: Fault = {
  name: 'PostgreSQL is down',
  cause: GONE,
  lacks: lacksPostgres,
  start: async () => killable(await startPostgres()),
};
const TABLE_GONE: Fault = {
  name: 'a table is gone',
  cause: /"account" does not exist/,
  lacks: lacksPostgres,
  async start() {
    const postgres = await startPostgres();
    const rename = (from: string, to: string) => () => postgres.query(`alter table ${from} rename to ${to}`);
    return { ...killable(postgres), break: rename('account', 'old'), repair: rename('old', 'account') };
  },
};
const KAFKA_DOWN: Fault = {
  name: 'Kafka is down',
  cause: /ECONNREFUSED|[Cc]onnection/,
  lacks: lacksKafka,
  start: async () => killable(await running(new Kafka())),
};
const BROKER_DOWN: Fault = {
  name: 'a broker is down',
  cause: GONE,
  lacks: () => lacksProgram('mosquitto'),
  async start() {
    const mosquitto = await running(new Mosquitto());
    const settings = { url: `mqtt://127.0.0.1:${mosquitto.ports.tcp}` };
    return { settings, break: () => mosquitto.stop(), repair: () => mosquitto.launch() };
  },
};

function chainUse(chain: string, column: string): Use {
  const query = `select ${column} from account where username = ${$('username')}`;
  const sourceOf = (url = '') =>
    url.startsWith('http') ? { kind: 'http', url } : { kind: 'postgres', url, query };
  return {
    subject: `auth.${chain}[0]`,
    alert: 'ShoalmqAuthServerFails',
    configOf: ({ url }) => ({ auth: { [chain]: [{ ...sourceOf(url), cacheSeconds: 0 }] } }),
  };
}

const BRIDGE: Use = {
  subject: 'bridge out',
  alert: 'ShoalmqBridgeDown',
  configOf: settings => ({ bridges: { out: { ...settings, topics: [{ filter: 'data' }] } } }),
};
const KEYS: Use = {
  subject: 'auth.login[0] (jwt)',
  alert: 'ShoalmqAuthServerFails',
  configOf: ({ url }) => ({ auth: { login: [{ kind: 'jwt', jwksUrl: url }] } }),
};
const EVENTS: Use = {
  subject: 'webhook',
  alert: 'ShoalmqWebhookFails',
  configOf: ({ url }) => ({ events: { webhook: { url } } }),
};

const TABLE: readonly (readonly [purpose: string, use: Use, faults: readonly Fault[]])[] = [
  [
    'logins',
    chainUse('login', 'password_hash'),
    [HTTP_DOWN, HTTP_ERROR, HTTP_SILENT, POSTGRES_DOWN, TABLE_GONE],
  ],
  ['rights', chainUse('rights', 'topic'), [HTTP_DOWN, HTTP_ERROR, POSTGRES_DOWN]],
  ['keys', KEYS, [HTTP_DOWN, HTTP_ERROR]],
  ['events', EVENTS, [HTTP_DOWN, HTTP_ERROR]],
  ['a bridge', BRIDGE, [BROKER_DOWN]],
  ['a sink', BRIDGE, [HTTP_DOWN, HTTP_ERROR, POSTGRES_DOWN, KAFKA_DOWN]],
];

/** Lets promtool decide whether an alert fires if the node's metrics stay as they are for five minutes. */
async function expectAlert(broker: FileBroker, alert: string, isFiring: boolean): Promise<void> {
  const { body } = await get(broker.metricsPort, '/metrics');
  const input_series = Array.from(body.matchAll(/^(shoalmq_.+) (\d+)$/gm), ([, series, value]) => ({
    series,
    values: `${value}+0x5`,
  }));
  const expr = `count(ALERTS{alertname="${alert}", alertstate="firing"})`;
  const exp_samples = isFiring ? [{ labels: '{}', value: 1 }] : [];
  const tests = [
    { interval: '1m', input_series, promql_expr_test: [{ expr, eval_time: '5m', exp_samples }] },
  ];
  const text = JSON.stringify({ rule_files: [resolve('docs/deploy/prometheus-alerts.yaml')], tests });
  await promisify(execFile)('promtool', ['test', 'rules', broker.file('alerts.yaml', text)]);
}

for (const [purpose, { subject, alert, configOf }, faults] of TABLE)
  for (const { name, cause, needsClient, lacks, start } of faults)
    it.skipIf(lacksProgram('promtool') || lacks?.())(`for ${purpose}, ${name}`, async ({ annotate }) => {
      const server = await start();
      const port = await freePort();
      const listeners = { tcp: { port, host: '127.0.0.1' }, ws: { enabled: false } };
      const broker = new FileBroker();
      await broker.write({ listeners, servers: { probeSeconds: 5 }, ...configOf(server.settings) }).start();
      const status = async () => (await broker.api.send('GET /api/v1/status')).body;
      const expectGreen = () =>
        eventually(async () => expect(await status()).toMatchObject({ health: 'green', findings: [] }));
      const act = async () => {
        const client = needsClient && (await attempt(at(port), ANN));
        if (client && connackCode(client) === 0) await client.publish('data', 'x', { qos: 1 });
      };
      await expectGreen();

      await server.break();
      const brokenMs = performance.now();
      await act();
      await eventually(async () => {
        const { findings } = await status();
        expect(
          findings.find(({ name, what }) => name !== 'auth-warnings' && what.includes(subject))?.what ?? '',
        ).toMatch(cause);
      });
      await annotate(`The status named the cause after ${Math.round(performance.now() - brokenMs)} ms.`);
      await expectAlert(broker, alert, true);

      await server.repair();
      await act();
      await expectGreen();
      await expectAlert(broker, alert, false);
    });
