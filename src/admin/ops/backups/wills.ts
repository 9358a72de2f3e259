/** Reads the wills of clean sessions for a backup, page by page, from each mqtt thread of each node. */
import { z } from 'zod';
import { bufferOf } from '../../../common/base/bytes.js';
import type { Data } from '../../../common/base/data.js';
import type { FeatureContext } from '../../control/control.js';
import { nodeRequest } from '../../control/nodes.js';
import { READ_WILLS } from './thread-messages.js';

export const willsPosition = z.object({
  node: z.int().min(0),
  thread: z.int().min(0),
  tenant: z.string(),
  clientId: z.string(),
});
export type WillsPosition = Data<typeof willsPosition>;

export const willsPage = z.object({
  wills: z.string().describe('The wills, in Base64.'),
  next: willsPosition.optional().describe('The position of the next page, unless this is the last.'),
  incomplete: z.string().optional().describe('The name of a node that has not given all its wills.'),
});
export type WillsPage = Data<typeof willsPage>;

const START: WillsPosition = { node: 0, thread: 0, tenant: '', clientId: '' };
/** Each waits for one page, and both are shorter than a command's wait for a response. */
const THREAD_TIMEOUT_MS = 8_000;
const NODE_TIMEOUT_MS = 10_000;

/** Answers the other nodes, and returns the function that reads a page from any of them. */
export function serveWills(context: FeatureContext): (from?: WillsPosition) => Promise<WillsPage> {
  const { nodes } = context;
  const { wills } = nodes.serve('backups', {
    wills: nodeRequest<WillsPosition, WillsPage>({
      request: willsPosition,
      response: willsPage,
      deadlineMs: NODE_TIMEOUT_MS,
      handle: from => readOwnWills(context, from),
    }),
  });
  return async (from = START) => {
    const members = nodes.members().sort((one, other) => one.id - other.id);
    const [node, following] = members.filter(({ id }) => id >= from.node);
    if (node === undefined) return { wills: '' };
    const result = await wills.request(node.id, node.id === from.node ? from : { ...START, node: node.id });
    const page: WillsPage = result.kind === 'ok' ? result.value : { wills: '', incomplete: node.name };
    return { ...page, next: page.next ?? (following && { ...START, node: following.id }) };
  };
}

async function readOwnWills({ nodes, threads }: FeatureContext, from: WillsPosition): Promise<WillsPage> {
  const [thread, following] = threads.mqtt.slice(from.thread);
  if (thread === undefined) return { wills: '' };
  const page = await threads.request(thread, READ_WILLS, from, THREAD_TIMEOUT_MS).catch(() => undefined);
  const nextThread = following && { ...START, node: from.node, thread: from.thread + 1 };
  return {
    wills: page === undefined ? '' : bufferOf(page.wills).toString('base64'),
    next: page?.next === undefined ? nextThread : { ...from, ...page.next },
    incomplete: page?.isWhole ? undefined : nodes.self.name,
  };
}
