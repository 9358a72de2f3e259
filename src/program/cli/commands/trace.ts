import type { Command } from 'commander';
import { type ResultOf, requestOf } from '../../../admin/api/calls.js';
import { streamAdmin } from '../../../admin/api/io/client.js';
import { TRACE_SECONDS_DEFAULT } from '../../../common/contract/trace.js';
import { durationSeconds } from '../arguments.js';
import { portOf, printReport } from '../node-requests.js';
import { traceLine } from '../tables/trace.js';
import { type TenantOptions, TenantRequests } from '../tenant-requests.js';

/** Defines the command `shoalmq trace`. */

const HELP = `
The trace runs on all nodes until its time is over or you press Ctrl-C. An event has to meet all given conditions.
"in" is a packet from the client, and "out" one to the client. With --json, each event is one line.

  $ shoalmq trace sensor-17
  $ shoalmq trace --topic 'home/+/temperature' --for 30s
  $ shoalmq trace --address 10.1.0.0/16 --json
  $ shoalmq trace --topic '#' --published                 # only the messages that enter the broker
  $ shoalmq trace --topic 'spBv1.0/#' --sparkplug         # their metrics, one in each line`;

const TRACE = 'GET /api/v1/trace';

interface TraceOptions extends TenantOptions {
  readonly topic?: string;
  readonly address?: string;
  readonly published?: true;
  readonly sparkplug?: true;
  readonly for?: number;
}

export function addTraceCommand(program: Command): void {
  new TenantRequests(HELP, '"shoalmq trace --help" has examples.')
    .command(
      program,
      'trace [client-id]',
      'follow the packets, denials and drops of a client, a topic or an address',
    )
    .option('--topic <filter>', 'only messages and subscriptions that match this filter')
    .option('--address <address>', 'only connections from this IP address or range')
    .option('--published', 'only the messages that enter the broker')
    .option('--sparkplug', 'show Sparkplug B messages as their metrics')
    .option(
      '--for <duration>',
      `how long, up to 1h (default: ${TRACE_SECONDS_DEFAULT / 60}m)`,
      durationSeconds,
    )
    .action(async (clientId: string | undefined, options: TraceOptions) => {
      const { tenant, topic, address, published } = options;
      const packets = published && 'published';
      const decode = options.sparkplug && 'sparkplug';
      const { path } = requestOf(TRACE, {
        tenant,
        clientId,
        topic,
        address,
        packets,
        decode,
        seconds: options.for,
      });
      for await (const event of streamAdmin<ResultOf<typeof TRACE>>(portOf(options), 'GET', path))
        printReport(options, event, traceLine);
    });
}
