/**
 * A client that connects and publishes again and again, and reports its longest waits. It has a thread of its own, because a
 * garbage collection pauses a thread with thousands of sockets for longer than the waits that are measured.
 */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { type MessagePort, parentPort, Worker, workerData } from 'node:worker_threads';
import { Client } from './stored.js';

const PAUSE_MS = 5;

export interface LongestWaits {
  connectMs: number;
  publishMs: number;
}

/** Returns the longest waits for a CONNACK and for a PUBACK on `port` during `work`. */
export async function longestWaits(port: number, work: () => Promise<unknown>): Promise<LongestWaits> {
  const worker = new Worker(import.meta.filename, { workerData: port });
  try {
    await once(worker, 'message');
    const [[waits]] = await Promise.all([
      once(worker, 'message'),
      work().then(() => worker.postMessage('end')),
    ]);
    return waits;
  } finally {
    await worker.terminate();
  }
}

/** Publishes one message, and waits for its PUBACK. */
export function roundTrip(client: Client): Promise<void> {
  client.send({
    cmd: 'publish',
    topic: 'unheard',
    payload: 'x',
    qos: 1,
    messageId: 1,
    dup: false,
    retain: false,
  });
  return client.atMost(0);
}

async function visit(port: number): Promise<LongestWaits> {
  const startMs = performance.now();
  const client = new Client(port, 'probe', true);
  await client.atMost(0);
  const connectedMs = performance.now();
  await roundTrip(client);
  const publishMs = performance.now() - connectedMs;
  client.end();
  return { connectMs: connectedMs - startMs, publishMs };
}

async function probe(parent: MessagePort, port: number): Promise<void> {
  const longest: LongestWaits = { connectMs: 0, publishMs: 0 };
  let isDone = false;
  // The first visit builds the tables of mqtt-packet in this thread.
  await visit(port);
  parent.once('message', () => (isDone = true)).postMessage('ready');
  for (; !isDone; await sleep(PAUSE_MS)) {
    const { connectMs, publishMs } = await visit(port);
    longest.connectMs = Math.max(longest.connectMs, connectMs);
    longest.publishMs = Math.max(longest.publishMs, publishMs);
  }
  parent.postMessage(longest);
}

if (parentPort !== null) await probe(parentPort, workerData);
