/** The questions about devices that a node answers for the others, from its records and its mqtt threads. */
import { z } from 'zod';
import type { Data } from '../../../common/base/data.js';
import { NOTHING, type Nodes, nodeRequest, objectOf } from '../../control/nodes.js';
import type { Threads } from '../../control/threads.js';
import type { ThreadMessage } from '../../control/worker.js';
import { deletion } from './deletions.js';
import { outage } from './downtime.js';
import type { NodeRecords } from './node-records.js';
import type { RowScan } from './rows.js';
import {
  FLUSH_ENDED,
  FORGET_LOGINS,
  LOOK_UP_CONNECTED,
  SCAN_CONNECTED,
  type Sighting,
} from './thread-messages.js';

const THREAD_TIMEOUT_MS = 1_200;
/** A node removes the records of a large tenant in many short steps. */
const DELETION_DEADLINE_MS = 5_000;

const nodeState = z.object({
  nowMs: z.number(),
  mqttThreads: z.int(),
  /** It is 0 if the node keeps no records. */
  keepMs: z.number(),
  beganAtMs: z.number(),
  gapUntilMs: z.number(),
  evictedUntilMs: z.number(),
  deletions: z.array(deletion).readonly(),
  outages: z.array(outage).readonly().optional(),
});

export type NodeState = Data<typeof nodeState>;
export type DeviceService = ReturnType<typeof serveDevices>;

export function serveDevices(nodes: Nodes, threads: Threads, records: NodeRecords) {
  const ofAllThreads = <Value, Response>(name: ThreadMessage<Value, Response>, value: Value) =>
    threads.requestAll(name, value, THREAD_TIMEOUT_MS).catch(() => undefined);
  return nodes.serve('devices', {
    state: nodeRequest<object, NodeState>({
      request: NOTHING,
      response: nodeState,
      async handle() {
        await ofAllThreads(FLUSH_ENDED, undefined);
        const { downtime, options } = records;
        const nowMs = options.nowMs();
        downtime.noteAlive(nowMs);
        const outages = downtime.outagesAt(nowMs);
        return { ...records.state, nowMs, keepMs: options.keepMs, outages, mqttThreads: threads.mqtt.length };
      },
    }),
    scan: nodeRequest({
      // Without a thread, the rows are those of the records.
      request: z.object({
        thread: z.int().optional(),
        prefix: z.string(),
        from: z.string(),
      }),
      response: z.object({ rows: z.string(), next: z.string().optional() }),
      handle: ({ thread, ...scan }) =>
        thread === undefined
          ? records.scan(scan)
          : threads
              .request(threads.mqtt[thread]!, SCAN_CONNECTED, scan, THREAD_TIMEOUT_MS)
              .catch(() => undefined),
    }),
    find: nodeRequest({
      request: z.object({ keys: z.array(z.string()) }),
      response: z.array(objectOf<Sighting>()),
      handle: async ({ keys }) =>
        (await ofAllThreads(LOOK_UP_CONNECTED, keys))?.flat().concat(records.lookUp(keys)),
    }),
    tenants: nodeRequest({
      request: z.object({ clientId: z.string() }),
      response: z.array(z.string()),
      handle: async ({ clientId }) =>
        (await ofAllThreads(FLUSH_ENDED, undefined)) && records.table.tenantsWith(clientId),
    }),
    forget: nodeRequest({
      request: z.object({ deletions: z.array(deletion.readonly()) }),
      response: NOTHING,
      deadlineMs: DELETION_DEADLINE_MS,
      async handle({ deletions }) {
        for (const [prefix] of await records.delete(deletions))
          for (const thread of threads.mqtt) threads.send(thread, FORGET_LOGINS, prefix);
        return {};
      },
    }),
  });
}

/** Returns the slices of the rows of this node's open connections. A thread that does not answer is left out. */
export async function readOpenRows(threads: Threads): Promise<Buffer[]> {
  const slices: Buffer[] = [];
  for (const thread of threads.mqtt)
    for (let from: string | undefined = ''; from !== undefined;) {
      const scan: RowScan = { prefix: '', from };
      const slice = await threads
        .request(thread, SCAN_CONNECTED, scan, THREAD_TIMEOUT_MS)
        .catch(() => undefined);
      if (slice?.rows) slices.push(Buffer.from(slice.rows, 'base64'));
      from = slice?.next;
    }
  return slices;
}
