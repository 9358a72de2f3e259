/** A node in one thread (inline-node.ts), with the clients and the checks of unit tests. */

import { expect } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { HOST_PEER } from '../../../../../src/common/contract/hosts.js';
import { FakeSocket } from './fake-socket.js';
import { type BrokerOptions, InlineNode } from './inline-node.js';
import { type ConnectOptions, TestClient } from './test-client.js';

export type { BrokerOptions } from './inline-node.js';

export class Broker extends InlineNode {
  readonly open: TestClient[] = [];
  private clients = 0;

  override kill(peer: number): void {
    super.kill(peer);
    for (const client of this.open) if (client.shard === peer - 1) client.socket.handler = null;
  }

  /** Simulates a crash of the process, perhaps during a stop, and returns a new broker on the same database. */
  crashed(previousStop?: BrokerOptions['previousStop']): Broker {
    this.mesh.close();
    const { engine, storeRandom: random } = this;
    return new Broker({ ...this.options, left: { engine, random }, wallMs: this.wallMs, previousStop });
  }

  /** A socket to a shard; nothing is sent yet. */
  socket(shard = 0): TestClient {
    const socket = this.accept(shard, later => new FakeSocket(later));
    const client = new TestClient(this, socket, shard);
    this.open.push(client);
    return client;
  }

  /** A client that is connected: CONNACK 0 has come. */
  connect(options: ConnectOptions = {}): TestClient {
    const client = this.socket(options.shard ?? 0);
    client.sendConnect({ clientId: `client-${++this.clients}`, ...options });
    this.pump();
    const connack = client.take('connack');
    expect(connack.reasonCode ?? connack.returnCode, 'CONNACK').toBe(0);
    client.connack = connack;
    return client;
  }

  /** Cuts all clients and expects that nothing of them is left anywhere. */
  close(): void {
    for (const client of this.open) client.socket.cut();
    this.pumpTimers();
    // Nothing carries frames to the other node any more, so its flushes stay unanswered. The second round follows the first.
    for (let round = 0; round < 2 && this.options.remote !== undefined; round++) {
      this.shards[0]!.caller.giveUp(HOST_PEER + 1, op => op === OP.SHARD_FLUSH);
      this.pump();
    }
    for (const shard of this.shards) {
      expect(shard.server.connections.size, 'connections left').toBe(0);
      expect(shard.caller.waitingCount, 'calls that nobody answered').toBe(0);
      expect(shard.broker.pendingCount, 'messages of the broker left').toBe(0);
      expect(shard.sessions.memoryQueues.moves.count, 'messages that still move').toBe(0);
      for (const [name, { bytes }] of Object.entries(shard.io.ledger.accounts))
        expect(bytes, `memory left in the account ${name}`).toBe(0);
    }
    expect(this.claims, 'client ids still owned').toBe(0);
    expect(this.attached, 'sessions still attached').toBe(0);
    expect(this.errors).toEqual([]);
  }
}
