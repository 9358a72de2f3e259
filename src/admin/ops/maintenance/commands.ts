import { z } from 'zod';
import type { RpcFailure, RpcResult } from '../../../cluster/rpc/failure.js';
import { type Data, model, texts } from '../../../common/base/data.js';
import { clean, NAMES_MAX } from '../../control/finding.js';
import type { NodeName } from '../../control/nodes.js';
import { ok, type Refusal, type Response, refusal } from '../../control/response.js';
import { lagWords } from '../storage/lag-words.js';
import { type LagRow, lagSchema } from '../storage/lags.js';
import { serviceWords } from '../storage/ranges.js';
import type { DrainCluster, DrainDecider } from './drain-decision.js';
import { type Drain, excesses, type MaintenanceOrder, PHASES } from './plan.js';
import type { MaintenanceReport } from './service.js';

/** The interface through which the maintenance commands reach the cluster. ops/maintenance/feature.ts implements it. */
export interface MaintenanceSource extends DrainCluster {
  readonly decider: DrainDecider;
  /** Returns the replicas that are behind in the ranges of the given stores, or in all ranges. */
  lags(stores?: readonly number[]): LagRow[];
}

export const nodeSchema = model('NodeMaintenance', {
  id: z.int(),
  name: z.string(),
  phase: z.enum(PHASES).nullable().describe('The drain phase, or null if the node did not answer.'),
  takesClients: z.boolean(),
  clients: z.int(),
  shedding: z.boolean().describe('True while the node disconnects clients for a rebalance.'),
  leads: z.int().describe('The ranges that the node leads, and that another node could lead.'),
  votes: z.int().describe("The node's voters that can move to other nodes."),
  votesKept: z.int().describe('The voters that cannot move.'),
  votesHeld: z.int().describe('The voters that stay because an operator has stopped their balancer.'),
  missedBy: texts.describe('The services that have no majority without the node.'),
  lags: z
    .array(lagSchema)
    .optional()
    .describe("The replicas that are behind in the node's ranges, if any are."),
  isSelf: z.boolean(),
});
export type NodeRow = Data<typeof nodeSchema>;

export const nodesSchema = model('Maintenance', { nodes: z.array(nodeSchema) });
export type NodesReport = Data<typeof nodesSchema>;

export const rebalanceSchema = model('Rebalance', {
  share: z.number().describe('The clients that each node would have in an even distribution.'),
  giving: z.array(model('RebalancedNode', { name: z.string(), clients: z.int(), away: z.int() })),
});
export type RebalanceReport = Data<typeof rebalanceSchema>;

export async function nodesReport(source: MaintenanceSource): Promise<NodesReport> {
  const names = [...source.nodes()].sort((one, other) => (one.name < other.name ? -1 : 1));
  const responses = await Promise.all(names.map(({ id }) => source.request(id, { kind: 'look' })));
  return { nodes: names.map((name, at) => rowOf(source, name, responses[at]!)) };
}

function rowOf(source: MaintenanceSource, node: NodeName, response: RpcResult<MaintenanceReport>): NodeRow {
  const isSelf = node.id === source.self;
  if (response.kind !== 'ok') {
    const nothing = { clients: 0, shedding: false, leads: 0, missedBy: [] };
    const noVotes = { votes: 0, votesKept: 0, votesHeld: 0 };
    return { ...node, phase: null, takesClients: false, ...nothing, ...noVotes, isSelf };
  }
  const { phase, takesClients, clients, isShedding, stores, isForGood } = response.value;
  const { leads, votes, kept, held, stranded } = source.departure(stores, isForGood);
  const missedBy = [...stranded].map(serviceWords);
  const lags = source.lags(stores);
  const ranges = {
    leads,
    votes,
    votesKept: kept,
    votesHeld: held,
    missedBy,
    ...(lags.length > 0 && { lags }),
  };
  return { ...node, phase, takesClients, clients, shedding: isShedding, ...ranges, isSelf };
}

// -- Drain ---------------------------------------------------------------------------------------------------

const SECONDS_MAX = 3_600;
const RATE_MAX = 1_000_000;

export const drainSchema = z.object({
  node: z.string().optional().describe('The name or id of a node. The default is the asked node.'),
  clientsPerSecond: z.int().min(1).max(RATE_MAX),
  noticeSeconds: z.number().min(0).max(SECONDS_MAX).default(0),
  forGood: z.boolean().default(false),
  forced: z.boolean().default(false),
});
export type DrainRequest = Data<typeof drainSchema>;

export async function drain(source: MaintenanceSource, request: DrainRequest): Promise<Response<NodeRow>> {
  const { noticeSeconds, clientsPerSecond, forGood, forced } = request;
  const node = nodeOf(source, request.node);
  if ('status' in node) return node;
  const noticeMs = Math.round(noticeSeconds * 1_000);
  const order: Drain = { kind: 'drain', noticeMs, clientsPerSecond, isForGood: forGood };
  if (forced) return sendOrder(source, node, order);
  const response = await source.decider.request(node.id, order);
  if (response.kind !== 'ok') return pending(node, response);
  if ('refusal' in response.value) {
    const behind = source.lags().slice(0, NAMES_MAX).map(lagWords).join(' ');
    return refusal(409, clean(response.value.refusal) + (behind && `. ${behind}`));
  }
  return ok(rowOf(source, node, { kind: 'ok', value: response.value.report }));
}

export async function undrain(
  source: MaintenanceSource,
  wanted: string | undefined,
): Promise<Response<NodeRow>> {
  const node = nodeOf(source, wanted);
  return 'status' in node ? node : sendOrder(source, node, { kind: 'undrain' });
}

/** Finds a node by name or id, or returns a refusal. Returns this node if `wanted` is undefined. */
function nodeOf(source: MaintenanceSource, wanted: string | undefined): NodeName | Refusal {
  const nodes = source.nodes();
  const found = nodes.filter(({ id, name }) =>
    wanted === undefined ? id === source.self : name === wanted || String(id) === wanted,
  );
  if (found.length === 1) return found[0]!;
  const shown = clean(String(wanted)).slice(0, 100);
  if (found.length > 1) {
    const ids = found.map(({ id }) => id).join(', ');
    return refusal(409, `${found.length} nodes are called ${shown}: name one by its id, ${ids}`);
  }
  const names = nodes.map(({ name }) => clean(name)).join(', ');
  return refusal(404, `no node of the cluster is called ${shown}; there are ${names}`);
}

async function sendOrder(
  source: MaintenanceSource,
  node: NodeName,
  order: MaintenanceOrder,
): Promise<Response<NodeRow>> {
  const response = await source.request(node.id, order);
  return response.kind === 'ok' ? ok(rowOf(source, node, response)) : pending(node, response);
}

function pending(node: NodeName, response: RpcFailure): Refusal {
  return refusal(
    504,
    `${clean(node.name)} did not answer (${clean(response.detail)}); try again, or ask it on its own machine`,
  );
}

// -- Rebalance -----------------------------------------------------------------------------------------------

/** Rebalances clients. The rate applies to each overloaded node. */
export async function rebalance(
  source: MaintenanceSource,
  clientsPerSecond: number,
): Promise<Response<RebalanceReport>> {
  const serving = (await nodesReport(source)).nodes.filter(
    ({ phase, takesClients }) => takesClients && phase === 'serving',
  );
  if (serving.length < 2)
    return refusal(409, 'fewer than two nodes serve and answer: there is no other node to move clients to');
  const all = excesses(serving);
  const giving = await Promise.all(
    all.map(async ({ of, downTo, away }) => {
      // A round-robin load balancer sends some clients straight back, so more than the excess may have to be
      // disconnected.
      const countMax = away * serving.length;
      const response = await source.request(of.id, { kind: 'shed', downTo, countMax, clientsPerSecond });
      return response.kind === 'ok' ? [{ name: of.name, clients: of.clients, away }] : [];
    }),
  );
  const clients = serving.reduce((sum, node) => sum + node.clients, 0);
  return ok({ share: Math.ceil(clients / serving.length), giving: giving.flat() });
}
