import type { ThreadTrace, TraceBatch } from '../../../common/contract/trace.js';
import { threadMessage } from '../../control/worker.js';

export const RUNNING_TRACES = threadMessage<readonly ThreadTrace[]>('running-traces');
export const TRACE_BATCH = threadMessage<TraceBatch>('trace-batch');
