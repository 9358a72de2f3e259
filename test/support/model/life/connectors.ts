/** The targets of a sink and of a bridge. The oracle treats each as a persistent subscriber. */
import { Broker } from '../../e2e/broker.js';
import { connect } from '../../e2e/client/client.js';
import { HttpServer } from '../../e2e/http-target.js';
import { usualShape } from '../../e2e/shapes.js';
import { now } from './client.js';
import type { Arrival, History } from './history.js';
import type { Tenant } from './plan.js';
import type { Records } from './records.js';

export class Connectors {
  private readonly history: History;
  private readonly records: Records;
  private readonly server = new HttpServer();
  private readonly remote = new Broker({
    set: { 'storage.kind': 'memory', 'admin.port': 0 },
    shape: usualShape(2),
  });

  constructor(history: History, records: Records) {
    this.history = history;
    this.records = records;
  }

  async defineSink(tenant: Tenant): Promise<void> {
    const arrivals: Arrival[] = [];
    this.server.statusOf = records => {
      for (const { topic, payload } of records)
        arrivals.push({ topic, payload: payload.toString(), at: now() });
      return 200;
    };
    await this.server.start();
    await this.define('sink', tenant, this.server.settings('sink'), arrivals);
  }

  async defineBridge(tenant: Tenant): Promise<void> {
    const arrivals: Arrival[] = [];
    await this.remote.start();
    const reader = await connect(this.remote);
    await reader.subscribe('data/#');
    reader.handler = packet => {
      if (packet.cmd === 'publish')
        arrivals.push({ topic: packet.topic, payload: packet.payload.toString(), at: now() });
    };
    await this.define('bridge', tenant, { url: `mqtt://127.0.0.1:${this.remote.ports.tcp}` }, arrivals);
  }

  private async define(id: string, tenant: Tenant, target: object, arrivals: Arrival[]): Promise<void> {
    await this.records.defineBridge(id, { ...target, tenant, topics: [{ filter: 'data/#', qos: 1 }] });
    this.history.receivers.push({
      profile: { tenant, id, version: 4, isPersistent: true, qos: 1, node: 0 },
      // A connector moves between the nodes unseen, so no live message is owed to it.
      connections: [{ node: 0, readyAt: now(), end: 'broker' }],
      roots: ['data'],
      isConnector: true,
      copiesRetained: id === 'bridge',
      arrivals,
    });
  }

  async close(): Promise<void> {
    await this.server.remove();
    await this.remote.kill9();
    this.remote.removeFiles();
  }
}
