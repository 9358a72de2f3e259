/**
 * The one state of health. `shoalmq status`, the doctor, the alarms and the dashboard all show the findings of all
 * features, as the asked node collects them.
 */

import { z } from 'zod';
import { Onset } from '../../../common/base/dates.js';
import type { ShoalError } from '../../../common/base/errors.js';
import { packageVersion } from '../../../common/base/io/version.js';
import { type FeatureContext, feature, type NamedFinding } from '../../control/control.js';
import { clean, type Finding, note, wrong } from '../../control/finding.js';
import { NOTHING, nodeRequest } from '../../control/nodes.js';
import { FailedNodes } from './failed-nodes.js';
import type { Status } from './routes.js';

/** While nothing is wrong, the ports and ranges that look well are probed only this often, or for the doctor. */
const PROBE_EACH_MS = 30_000;

const nodeStatus = z.object({
  healthy: z.boolean(),
  ready: z.boolean(),
  reasons: z.array(z.string()).readonly(),
  version: z.string(),
  /** A node that has started since a failure learns of it only here. */
  lost: z.array(z.string()).optional(),
});

const failure = z.object({ id: z.number(), name: z.string(), message: z.string(), remedy: z.string() });

export const healthFeature = feature({
  name: 'health',
  start: context => new Health(context),
  routes: async health => (await import('./routes.js')).healthRoutes(health),
  findings: health => health.findings(),
});

function silenceNote(node: string): NamedFinding {
  const remedy = 'Unless it is just starting or stopping, look at its log and its machine.';
  return { ...note(`${clean(node)} did not answer.`, remedy), name: 'health', node };
}

export class Health {
  private readonly context: FeatureContext;
  private readonly requests;
  private readonly failures: FailedNodes;
  /** The time at which each present finding was first seen, by its text without the figures. */
  private firstSeen = new Map<string, Onset>();
  private probeAtMs = 0;
  private examining: Promise<Status> | undefined;

  constructor(context: FeatureContext) {
    const version = packageVersion();
    const handle = () => ({ ...context.node.status(), version, lost: context.nodes.lost() });
    this.context = context;
    this.failures = new FailedNodes(context.env.clock);
    this.requests = context.nodes.serve('health', {
      status: nodeRequest({ request: NOTHING, response: nodeStatus, handle }),
      failed: nodeRequest({
        request: failure,
        response: NOTHING,
        handle: one => {
          this.failures.add(one);
          return {};
        },
      }),
    });
  }

  /** Tells the other nodes why this node is about to stop, because they would otherwise only see that it is gone. */
  async announceFailure({ message, remedy }: ShoalError): Promise<void> {
    const { id, name } = this.context.nodes.self;
    await this.requests.failed.requestAll({ id, name, message, remedy }, { among: node => node.id !== id });
  }

  /** Returns the state of health. Callers that come at the same time share one examination. */
  status(): Promise<Status> {
    this.examining ??= this.examine(this.context.env.clock.monotonicMs() >= this.probeAtMs).finally(() => {
      this.examining = undefined;
    });
    return this.examining;
  }

  async examine(isThorough: boolean): Promise<Status> {
    const { env, nodes, cluster } = this.context;
    const [all, found] = await Promise.all([
      this.requests.status.requestAll({}),
      this.context.findings(isThorough),
    ]);
    const problems = found.filter(({ severity }) => severity === 'wrong');
    const notes = found.filter(({ severity }) => severity === 'note');
    // The membership needs some seconds to suspect a node that has died.
    if (problems.length === 0) notes.push(...all.silent.map(({ name }) => silenceNote(name)));
    if (problems.length > 0) this.probeAtMs = 0;
    else if (isThorough) this.probeAtMs = env.clock.monotonicMs() + PROBE_EACH_MS;
    const lost = new Set([...all.lost, ...all.responses.flatMap(({ value }) => value.lost ?? [])]);
    for (const { name } of [...all.responses, ...all.silent]) lost.delete(name);
    const rows: Status['nodes'] = [
      ...all.responses.map(({ name, isSelf, value: { ready, reasons, version } }) => {
        return { name, isSelf, state: ready ? 'ready' : 'unready', reasons, version } as const;
      }),
      ...all.silent.map(({ name }) => ({ name, isSelf: false, state: 'silent', reasons: [] }) as const),
      ...[...lost].map(name => ({ name, isSelf: false, state: 'lost', reasons: [] }) as const),
    ];
    return {
      atMs: env.clock.wallMs(),
      self: { ...nodes.self, address: cluster?.machine.self.address ?? '' },
      health: problems.length > 0 ? 'red' : notes.length > 0 ? 'yellow' : 'green',
      nodes: rows.toSorted((one, other) => (one.name < other.name ? -1 : 1)),
      findings: this.dated([...problems, ...notes]),
    };
  }

  private dated(findings: readonly NamedFinding[]): Status['findings'] {
    const { env, nodes } = this.context;
    const before = this.firstSeen;
    this.firstSeen = new Map();
    return findings.map(finding => {
      const key = finding.what.replace(/\b\d[\d.]* \w+/g, '');
      const onset = before.get(key) ?? new Onset(env.clock);
      this.firstSeen.set(key, onset);
      const sinceMs = finding.sinceMs ?? onset.dateMs;
      return { ...finding, node: finding.node ?? nodes.self.name, sinceMs };
    });
  }

  async findings(): Promise<Finding[]> {
    const { responses } = await this.requests.status.requestAll({});
    const unhealthy = responses
      .filter(({ value }) => !value.healthy)
      .map(({ name }) => ({
        ...wrong(
          `The threads of ${clean(name)} keep dying, or one of them hangs.`,
          'Read its log for the cause, and restart it.',
        ),
        node: name,
      }));
    return [...unhealthy, ...this.failures.findings(this.context.nodes.members())];
  }
}
