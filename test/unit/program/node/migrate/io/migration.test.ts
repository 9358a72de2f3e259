import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { REASON } from '../../../../../../src/broker/codec/codec.js';
import { Migration } from '../../../../../../src/program/node/migrate/migration.js';
import { prepareRanges, V2Store } from '../../../../../../src/program/node/migrate/v2-store.js';
import { unpack } from '../../../../../support/cluster/stored/data.js';
import { SeededRandom } from '../../../../../support/sim/random.js';
import { Broker } from '../../../../../support/unit/broker/mqtt/harness.js';

it('refuses a persistent client until its session is migrated, and serves clean ones meanwhile', () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'shoalmq-migration-'));
  onTestFinished(() => rmSync(dataDir, { recursive: true }));
  unpack('2', dataDir);
  prepareRanges(dataDir, 'ranges', new SeededRandom(1));
  const v2Store = V2Store.open(dataDir)!;
  const broker = new Broker();
  const sessions = [...v2Store.state.sessions(broker.wallMs)].map(({ session }) => session);
  const { clientId } = sessions.find(one => one.tenant === 'default' && one.expirySeconds > 86_400)!;
  const device = { clientId, clean: false, expiry: 100 };
  const log = { debug() {}, info() {}, warn() {}, error() {} };
  const clocks = { nowMs: () => broker.wallMs, monotonicMs: () => 0 };
  const migration = new Migration(v2Store, broker.store, log, clocks);
  onTestFinished(() => migration.close());

  const early = broker.socket();
  early.sendConnect(device);
  broker.pump();
  expect(early.take('connack').reasonCode).toBe(REASON.serverUnavailable);
  broker.connect();

  while (migration.isReady) {
    migration.turn();
    broker.pump();
  }
  expect(migration.isDone).toBe(true);
  expect(broker.connect(device).connack.sessionPresent).toBe(true);
  broker.close();
});
