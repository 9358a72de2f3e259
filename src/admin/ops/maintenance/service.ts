/** The questions by which an operator can send a maintenance order through any node. */
import { z } from 'zod';
import { PHASES } from './plan.js';

const count = z.int().min(0);
const clientsPerSecond = z.int().min(1);
const STORES_MAX = 256;
/** This covers the wait for other decisions (drain-decision.ts) and one more round of questions. */
const DECIDE_MS = 9_000;

const drain = z.object({
  kind: z.literal('drain'),
  noticeMs: count,
  clientsPerSecond,
  isForGood: z.boolean(),
});
const shed = z.object({ kind: z.literal('shed'), downTo: count, countMax: count, clientsPerSecond });

/** A node's progress with a drain or a rebalance. */
const report = z.object({
  phase: z.enum(PHASES),
  /** True if the node is being drained for permanent removal. */
  isForGood: z.boolean(),
  /** True while the node is disconnecting clients for a rebalance. */
  isShedding: z.boolean(),
  /** False if the node does not run the mqtt module. */
  takesClients: z.boolean(),
  clients: count,
  /** The ids of the node's stores. */
  stores: z.array(count).max(STORES_MAX).readonly(),
  /** True while the node decides on a drain. */
  isDeciding: z.boolean(),
  /** True if the node's stores are still catching up, or the node is stopping. */
  isUnready: z.boolean(),
});

export const ORDER = {
  request: z.object({
    order: z.union([
      drain,
      shed,
      z.object({ kind: z.literal('look') }),
      z.object({ kind: z.literal('undrain') }),
    ]),
  }),
  response: report,
};

/** Asks a node to drain itself if the cluster can spare it. It answers with its report, or says why it cannot. */
export const DRAIN = {
  request: z.object({ order: drain }),
  response: z.union([z.object({ refusal: z.string() }), z.object({ report })]),
  deadlineMs: DECIDE_MS,
};

export type MaintenanceReport = z.infer<typeof report>;
export type DrainVerdict = z.infer<typeof DRAIN.response>;
