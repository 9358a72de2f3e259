/** Runs the recipe "See what a device sent last night" as it is printed, against a real PostgreSQL. */
import { execFileSync } from 'node:child_process';
import { expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';
import { blocks } from '../../support/markdown.js';
import { lacksProgram } from '../../support/requirements.js';

const PAGE = 'docs/recipes.md';
const brokers = useBrokers();

it.skipIf(lacksPostgres() || lacksProgram('psql'))(
  "a sink keeps a device's messages for 30 days",
  async () => {
    const postgres = new Postgres();
    onTestFinished(() => postgres.remove());
    await postgres.start();
    const env = { ...process.env, PGHOST: '127.0.0.1', PGPORT: String(postgres.port), PGUSER: 'shoal' };
    const shell = (command: string, input = '') =>
      execFileSync('sh', ['-c', command], { env, input, encoding: 'utf8' });
    const psql = (text: string) => shell('psql -qAt -v ON_ERROR_STOP=1 iot', text).trim();
    const withoutTimes = (query: string) =>
      psql(query)
        .replace(/^.*?\|/gm, '')
        .split('\n');

    const file = blocks(PAGE, 'yaml').find(block => block.includes('postgres:'))!;
    const { events, bridges } = parse(file.replace('5432', String(postgres.port)));
    const keysOf = (prefix: string, section: object) =>
      Object.entries(section).map(([key, value]) => [
        `${prefix}.${key}`,
        typeof value === 'string' ? value : JSON.stringify(value),
      ]);
    const set = Object.fromEntries([
      ...keysOf('events', events),
      ...keysOf('bridges.history', bridges.history),
    ]);
    const broker = new Broker({ set });
    brokers.push(broker);
    await broker.start();
    await eventually(() => postgres.query('select from mqtt_messages').then(() => undefined));
    const [indexes, sent, connections] = blocks(PAGE, 'sql');
    psql(indexes);

    const payloads = {
      json: '{"on":true}',
      text: 'off',
      bytes: Buffer.of(0, 255),
      noon: '1',
      kept: '1',
      old: '1',
    };
    for (const clientId of ['lamp', 'fan']) {
      const device = await connect(broker, { version: 5, clientId });
      for (const [name, payload] of Object.entries(payloads))
        await device.publish(`home/${name}`, payload, { qos: 1 });
      await device.disconnect();
    }
    // The sink's own session has an event too.
    const ofDevices = "from mqtt_messages where topic not like '%/clients/$bridge%'";
    await eventually(async () => expect(psql(`select count(*) ${ofDevices}`)).toBe('16'));
    expect(withoutTimes(connections)).toEqual(['connected|', 'disconnected|normal']);

    const hoursFromMidnight = { json: -5, text: 0, bytes: 7, noon: -12, kept: -28 * 24, old: -31 * 24 };
    for (const [name, hours] of Object.entries(hoursFromMidnight))
      psql(
        `update mqtt_messages set timestamp = current_date + interval '${hours} hours' where topic = 'home/${name}'`,
      );
    expect(withoutTimes(sent)).toEqual(['home/json|{"on": true}', 'home/text|off', 'home/bytes|\\000\\377']);

    // Cron would end the command at a percent sign.
    const [, nightly] = /^(?:\S+ ){5}postgres ([^%]+)$/.exec(blocks(PAGE, 'crontab')[0])!;
    shell(nightly);
    expect(psql(`select count(*), count(*) filter (where topic = 'home/old') ${ofDevices}`)).toBe('14|0');

    psql(`insert into mqtt_messages
    select gen_random_uuid(), now() - n * interval '2 min', 'default', 'home/' || n % 300, n % 300, null, 1, false, '{}', ''
    from generate_series(1, 20000) n; analyze`);
    expect(psql(`explain ${sent}`)).toContain('mqtt_messages_clientid_timestamp_idx');
    expect(psql("explain select from mqtt_messages where topic = 'home/text'")).toContain(
      'mqtt_messages_topic_timestamp_idx',
    );
    expect(shell(nightly.replace('delete', 'explain delete'))).toContain('mqtt_messages_timestamp_idx');
  },
);
