/**
 * Traces show the packets, denials and drops of a client, a topic or an address. The asked node starts a trace on all
 * nodes (trace-hub.ts). Their mqtt threads select and describe the events (mqtt/monitor/), and report them ten times a
 * second on the same way back. A trace never slows a client down or holds memory without a bound: it skips events
 * instead, and says so.
 */
import { z } from 'zod';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { feature } from '../../control/control.js';
import { nodeRequest, objectOf } from '../../control/nodes.js';
import { TopicRights } from '../clients/topic-rights.js';
import { recordsFeature } from '../records/feature.js';
import {
  KEPT_PAYLOAD,
  type PayloadPart,
  type PayloadRequest,
  RUNNING_TRACES,
  TRACE_BATCH,
} from './thread-messages.js';
import { TraceHub, traceMessage } from './trace-hub.js';

const TICK_MS = 250;
const THREAD_TIMEOUT_MS = 3_000;

export const tracesFeature = feature({
  name: 'traces',
  start({ env, time, nodes, threads, use }) {
    const channel = nodes.channel({
      agent: 'traces',
      member: 'hub',
      message: traceMessage,
      onMessage: (from, message) => hub.onMessage(from, message),
    });
    const hub: TraceHub = new TraceHub({
      clock: { clusterMs: () => time.nowMs(), monotonicMs: () => env.clock.monotonicMs() },
      self: nodes.self,
      hosts: () => nodes.members(),
      send: (host, message) => channel.tell(host, message),
      mayRead: ({ tenant, seesAllTenants }, topic) =>
        new TopicRights(use(recordsFeature).records, { tenant, ignoresDenials: seesAllTenants }).mayRead(
          topic,
        ),
      threadCount: () => threads.mqtt.length,
      setThreadTraces: traces => threads.publish(RUNNING_TRACES, traces),
    });
    threads.onReport(TRACE_BATCH, batch => hub.onBatch(batch));
    const { payload } = nodes.serve('traces', {
      payload: nodeRequest({
        request: objectOf<PayloadRequest>(),
        response: z.array(objectOf<PayloadPart>()),
        deadlineMs: 2 * THREAD_TIMEOUT_MS,
        handle: async request =>
          (await threads.requestEach(KEPT_PAYLOAD, request, THREAD_TIMEOUT_MS)).flatMap(part => part ?? []),
      }),
    });
    const readPayload = async (node: string, request: PayloadRequest) =>
      (await payload.requestAll(request, { among: ({ name }) => name === node })).responses[0]?.value[0];
    return { hub, readPayload, close: everyTick(TICK_MS, () => hub.tick()).close };
  },
  routes: async ({ hub, readPayload }, context) =>
    (await import('./routes.js')).traceRoutes(hub, readPayload, context),
});
