/** Release 0.8.0 kept the padding of a `char(n)` tenant, and later ones remove it. */
import { readFileSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { $ } from '../auth/chain/rig.js';
import { ApiClient } from '../e2e/api-client.js';
import { Broker, useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { eventually } from '../e2e/deadline.js';
import { commandOf, EIGHTH_RELEASE, lacksCommit } from './old-releases.js';
import { lacksPostgres, Postgres } from './sinks/postgres.js';

const ANN = { version: 4, username: 'ann', password: 'pw' } as const;
const DEVICE = { ...ANN, clientId: 'device', clean: false } as const;

const brokers = useBrokers();

it.skipIf(lacksPostgres() || lacksCommit(EIGHTH_RELEASE))(
  'a finding names the data of a padded tenant, and its query reaches it again',
  async () => {
    const postgres = new Postgres();
    onTestFinished(() => postgres.remove());
    await postgres.start();
    await postgres.query(
      "create table account as select 'ann' username, 'pw' password_hash, 'acme'::char(8) tenant",
    );
    const selecting = (tenant: string) => {
      const query = `select password_hash, ${tenant} from account where username = ${$('username')}`;
      return {
        'auth.login': JSON.stringify([
          { kind: 'postgres', url: postgres.settings('').url, hash: 'plain', query },
        ]),
      };
    };
    const broker = new Broker({ set: { 'admin.port': 0, ...selecting('tenant') } });
    const today = broker.cli;
    brokers.push(broker);
    broker.cli = commandOf(EIGHTH_RELEASE);
    await broker.start();
    const device = await connect(broker, DEVICE);
    await device.subscribe('orders', { qos: 1 });
    await device.disconnect();
    await (await connect(broker, ANN)).publish('orders', 'kept', { qos: 1, retain: true });

    const padded = async () => {
      const { findings } = (await new ApiClient(broker).send('GET /api/v1/status')).body;
      return findings.filter(({ what }) => what.includes('"acme    "'));
    };
    broker.cli = today;
    await broker.restart();
    expect((await connect(broker, DEVICE)).connack.sessionPresent).toBe(false);
    await eventually(async () => expect(await padded()).toMatchObject([{ severity: 'note' }]));
    const [, column] = /select "(.*?)"/.exec((await padded())[0].remedy)!;
    expect(readFileSync('docs/upgrade.md', 'utf8')).toContain(column);

    broker.changed = selecting(column);
    await broker.restart();
    await eventually(async () => expect(await padded()).toHaveLength(1));
    const returned = await connect(broker, DEVICE);
    await returned.receive({ payload: 'kept', retain: false });
    await returned.subscribe('orders');
    await returned.receive({ payload: 'kept', retain: true });
    await returned.disconnect();
    await eventually(async () => expect(await padded()).toEqual([]));
  },
);
