import { readFileSync, renameSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { runInProcess } from '../../support/unit/program/cli/in-process.js';

const brokers = useBrokers();

it(
  'a node exits when it finds damage, a salvage brings back all else, and an empty file is refused',
  SMOKE,
  async () => {
    const broker = new Broker({ set: { 'threads.mqtt': 1, 'admin.enabled': true, 'admin.port': 0 } });
    const resume = () => connect(broker, { version: 5, clientId: 'pump', clean: false, expiry: 600 });
    const run = (...args: string[]) => runInProcess(args, broker.dataDir);
    brokers.push(broker);
    await broker.start();
    const away = await resume();
    await away.subscribe('good', { qos: 1 });
    await away.disconnect();
    const client = await connect(broker, { version: 5 });
    // The first message is large enough to go into the data file at once. The second stays in the log.
    await client.publish('bad', 'the victim'.padEnd(200_000), { qos: 1, retain: true });
    await client.publish('good', 'kept', { qos: 1, retain: true });

    const file = join(broker.dataDir, 'data/ranges/data.mdb');
    const bytes = readFileSync(file);
    bytes[bytes.indexOf('the victim')]! ^= 1;
    writeFileSync(file, bytes, { flag: 'r+' });
    await client.subscribe('bad');
    expect(await broker.exited).toEqual({ code: 1, signal: null });
    expect(broker.log()).toMatch(/shoalmq: SHOAL_STORAGE_CORRUPT: .*shoalmq storage salvage/);

    expect((await run('storage', 'salvage', 'saved')).stdout).toMatch(
      /retained message \w+\/bad is lost\n.*the node has crashed.*\nsaved has 1 session and 1 retained/,
    );
    renameSync(join(broker.dataDir, 'data'), join(broker.dataDir, 'damaged'));
    await broker.launch();
    expect(await run('restore', 'saved')).toMatchObject({ code: 0 });
    const back = await resume();
    await back.receive({ payload: 'kept', retain: false });
    await back.subscribe('+');
    await back.receive({ payload: 'kept', retain: true });

    await broker.stop();
    truncateSync(file);
    await expect(broker.launch()).rejects.toThrow(/SHOAL_STORAGE_CORRUPT: .* is missing or empty/);
  },
);
