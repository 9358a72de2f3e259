import type { ThreadTrace, TraceBatch } from '../../../common/contract/trace.js';
import { threadMessage } from '../../control/worker.js';

/** Asks for a part of a kept payload (kept-payloads.ts). */
export interface PayloadRequest {
  readonly tenant: string;
  readonly topic: string;
  readonly id: string;
  readonly offset: number;
}

export interface PayloadPart {
  readonly payloadBase64: string;
}

export const RUNNING_TRACES = threadMessage<readonly ThreadTrace[]>('running-traces');
export const TRACE_BATCH = threadMessage<TraceBatch>('trace-batch');
export const KEPT_PAYLOAD = threadMessage<PayloadRequest, PayloadPart | undefined>('kept-payload');
