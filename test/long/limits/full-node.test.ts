/** A node in a real control group, whose kernel kills it if it admits more than it can serve. */
import { tmpdir } from 'node:os';
import { generate } from 'mqtt-packet';
import { describe, expect, it, onTestFinished } from 'vitest';
import { MemoryGroup } from '../../../perf/volumes/host-limits.js';
import { openFilesMax } from '../../../src/program/node/process/file-limit.js';
import { Broker } from '../../support/e2e/broker.js';
import { openWire, TRANSPORTS, type Transport } from '../../support/e2e/client/wire.js';
import { until } from '../../support/e2e/deadline.js';
import { LoadClient, numberedPayload } from '../../support/model/loads/load-client.js';
import { lacks } from '../../support/requirements.js';

const MESSAGES = 20;
const STRANGERS = 2000;
const AT_ONCE = 50;
/** All but the last byte of a CONNECT that is nearly as large as the default allows. */
const UNFINISHED = generate({
  cmd: 'connect',
  clientId: 'stranger',
  username: 'u'.repeat(65_000),
  password: Buffer.alloc(65_000),
}).subarray(0, -1);

/** In 256 MiB, plain connections would use up the 20,000 descriptors of some hosts first. */
function mibFor(transport: Transport, isPersistent: boolean): number {
  if (transport === 'tcp') return isPersistent ? 224 : 168;
  return transport === 'ws' && !isPersistent ? 184 : 256;
}

async function startNode(transport: Transport, isPersistent = false) {
  const group = new MemoryGroup(mibFor(transport, isPersistent), tmpdir());
  const broker = new Broker({
    transports: [...new Set(['tcp', transport] as const)],
    launcher: group.launcher,
    // This process needs a descriptor for each client, including those that the node refuses.
    openFilesMax: Math.min(openFilesMax(), 100_000) - 2 * STRANGERS,
  });
  const ends: { destroy(): void }[] = [];
  onTestFinished(async () => {
    await broker.kill9();
    for (const end of ends) end.destroy();
    group.remove();
    broker.removeFiles();
  });
  await broker.start();
  const faults: string[] = [];
  const readers: LoadClient[] = [];
  const publisher = await new LoadClient('publisher', {}, why => faults.push(why)).connect(broker);
  let [clients, sent] = [0, 0];

  /** Returns whether the node has admitted one more reader. */
  async function addReader(): Promise<boolean> {
    const refusal = Promise.withResolvers<undefined>();
    let fail = (_why: string): unknown => refusal.resolve(undefined);
    const reader = new LoadClient(`reader-${clients++}`, { transport, isPersistent }, why => fail(why));
    ends.push(reader);
    if (!(await Promise.race([refusal.promise, reader.connect(broker).catch(() => undefined)]))) return false;
    fail = why => faults.push(why);
    await Promise.race([reader.subscribe('news', 1), broker.exited]);
    readers.push(reader);
    return true;
  }

  async function addStranger(): Promise<void> {
    const wire = await openWire(broker, transport).catch(() => undefined);
    if (wire === undefined) return;
    ends.push(wire);
    wire.write(UNFINISHED);
  }

  async function addStrangers(): Promise<void> {
    let left = STRANGERS;
    await inParallel(async () => left-- > 0 && addStranger().then(() => true));
  }

  async function broadcast(): Promise<void> {
    const accepted = Array.from({ length: MESSAGES }, () =>
      publisher.publish('news', numberedPayload(sent++, 1000), 1),
    );
    const isDone = () => readers.every(({ received }) => received.length === sent);
    await until('all readers have all messages', () => faults.length > 0 || isDone());
    expect(faults.slice(0, 3), broker.log()).toEqual([]);
    expect(await Promise.all(accepted)).not.toContain(false);
  }

  return { broker, readers, addReader, addStrangers, broadcast };
}

/** Repeats `step` in several lanes, each until it returns false. */
async function inParallel(step: () => Promise<boolean>): Promise<void> {
  await Promise.all(
    Array.from({ length: AT_ONCE }, async () => {
      while (await step());
    }),
  );
}

const lacksGroups = () =>
  lacks(process.platform === 'linux' && process.getuid!() === 0 ? undefined : 'they need root on Linux');

describe.skipIf(lacksGroups()).each(TRANSPORTS)('a node with little memory, on %s,', transport => {
  it('serves all clients that it has admitted until it refused, also beside unfinished CONNECTs', async () => {
    const { broker, readers, addReader, addStrangers, broadcast } = await startNode(transport);
    await inParallel(addReader);
    expect(readers.length).toBeGreaterThan(800);
    expect(broker.log()).toMatch(/this node is short of memory/);
    await broadcast();
    await addStrangers();
    await broadcast();
    console.log(`${transport}: ${readers.length} clients`);
  });

  it('serves all persistent sessions that it has admitted until it refused', async () => {
    const { broker, readers, addReader, broadcast } = await startNode(transport, true);
    await inParallel(addReader);
    expect(broker.log()).toMatch(/this node is short of memory/);
    await broadcast();
    await broadcast();
    console.log(`${transport}: ${readers.length} persistent clients`);
  });

  it('admits a client after unfinished CONNECTs that are as large as its memory', async () => {
    const { addReader, addStrangers, broadcast } = await startNode(transport);
    expect(await addReader()).toBe(true);
    await addStrangers();
    await until('a client is admitted', addReader);
    await broadcast();
  });
});
