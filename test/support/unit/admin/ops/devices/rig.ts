/** Joins the real parts of the feature `devices` to an inline broker with two mqtt threads and a clock that tests move. */
import { onTestFinished } from 'vitest';
import { Nodes } from '../../../../../../src/admin/control/nodes.js';
import { Threads, type WorkerThread } from '../../../../../../src/admin/control/threads.js';
import { type Envelope, MainThread } from '../../../../../../src/admin/control/worker.js';
import { Devices } from '../../../../../../src/admin/ops/devices/feature.js';
import { NodeRecords, type RecordsOptions } from '../../../../../../src/admin/ops/devices/node-records.js';
import { readOpenRows } from '../../../../../../src/admin/ops/devices/service.js';
import type { RankingQuery } from '../../../../../../src/admin/ops/devices/survey.js';
import { devicesInThread } from '../../../../../../src/admin/ops/devices/thread.js';
import type { DeviceView } from '../../../../../../src/common/clients/device-views.js';
import { acceptLogin } from '../../../../../../src/common/plugin/login-name.js';
import { acceptAll } from '../../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../../broker/mqtt/harness.js';
import type { ConnectOptions, TestClient } from '../../../broker/mqtt/test-client.js';

export const DAY_MS = 86_400_000;

export class DeviceRig {
  readonly broker = new Broker({
    shards: 2,
    authenticator: { ...acceptAll, authenticate: ({ userName = 'ann' }) => acceptLogin(userName) },
  });
  readonly records: NodeRecords;
  readonly devices: Devices;
  private connects = 0;

  constructor(options: Partial<RecordsOptions> = {}) {
    const { broker } = this;
    const { log } = broker.shards[0].io;
    const workers: WorkerThread[] = [];
    const threads = new Threads(workers, () => undefined);
    const defaults = {
      bytesMax: 2 ** 20,
      keepMs: DAY_MS,
      file: undefined,
      isDiskFull: () => false,
      openRows: () => readOpenRows(threads),
    };
    this.records = new NodeRecords({ ...defaults, nowMs: () => broker.wallMs, ...options });
    this.devices = new Devices(new Nodes({ id: 1, name: 'a' }, log), threads, this.records, { watch() {} });
    const config = { devices: { keepDays: this.records.options.keepMs / DAY_MS } };
    for (const shard of broker.shards) {
      const main = new MainThread(
        { postMessage: message => threads.receive(worker, message) },
        log,
        error => {
          throw error;
        },
      );
      const send = (envelope: Envelope) => void main.receive(envelope);
      const worker: WorkerThread = {
        role: 'mqtt',
        ended: new Promise(() => undefined),
        start() {},
        send,
      } as never;
      workers.push(worker);
      void threads.start(worker, {});
      devicesInThread({ main, shard, config } as never);
    }
    onTestFinished(() => broker.close());
  }

  /** Connects to the threads in turn. */
  connect(clientId: string, remoteAddress = '10.0.0.1', options: ConnectOptions = {}): TestClient {
    const client = this.broker.connect({ clientId, keepalive: 0, shard: this.connects++ % 2, ...options });
    Object.assign(client.socket, { remoteAddress, remotePort: this.connects });
    return client;
  }

  /** Lets the threads meter their connections, and then moves the wall clock by the rest of `ms`. */
  wait(ms: number): void {
    this.broker.advance(1_000);
    this.broker.wallMs += ms - 1_000;
    for (const { turns } of this.broker.shards) turns.readClock();
  }

  async rank(view: DeviceView, query: Partial<RankingQuery> = {}) {
    const ranking = await (await this.devices.survey()).rank({
      view,
      limit: 100,
      silentSeconds: 300,
      ...query,
    });
    return { ...ranking, ids: ranking.items.map(({ clientId }) => clientId) };
  }

  async history(clientId: string) {
    return (await this.devices.survey()).history({ tenant: 'default', clientId });
  }

  async forget(clientId: string) {
    return (await this.devices.survey()).forget({ tenant: 'default', clientId });
  }
}
