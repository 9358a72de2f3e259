/**
 * Three nodes behind a load balancer are restarted one after another, with and without a drain, while clients publish and
 * subscribe. Nothing acknowledged is lost. SHOALMQ_ROLLS and SHOALMQ_CLIENTS make the test longer and larger.
 */
import { expect, it } from 'vitest';
import { CleanClients, drain, expectInRotation, useLoadBalancer } from '../../support/cluster/maintenance.js';
import { percentile, RoamingClients } from '../../support/cluster/roaming-clients.js';
import { expectWhole, LARGE_QUEUES, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';

const ROLLS = Number(process.env.SHOALMQ_ROLLS ?? 1);
const CLIENTS = Number(process.env.SHOALMQ_CLIENTS ?? 60);

const hosts = useCluster(LARGE_QUEUES);
const balancer = useLoadBalancer(hosts);

it.for(['drained', 'undrained'])(
  'a rolling restart of %s nodes loses no message',
  { timeout: HUNG_MS + ROLLS * 180_000 },
  async kind => {
    await expectInRotation(balancer, 'a', 'b', 'c');
    const persistent = new RoamingClients();
    for (const _ of [1, 2]) await persistent.subscriber(kind, () => balancer);
    for (const qos of [1, 2, 1] as const) persistent.publisher(kind, qos, () => balancer);
    const clean = new CleanClients(balancer, kind, CLIENTS);
    await persistent.expectProgress();
    for (let roll = 0; roll < ROLLS; roll++)
      for (const [at, host] of hosts.entries()) {
        if (kind === 'drained') await drain(hosts[(at + 1) % hosts.length], host, '--notice', '1');
        await host.broker.restart();
        await expectWhole(hosts);
        await expectInRotation(balancer, 'a', 'b', 'c');
        await persistent.expectProgress();
      }
    // Every clean client has lost its node at least once, and has come back.
    await eventually(() => expect(clean.absencesMs.length).toBeGreaterThanOrEqual(CLIENTS));
    expect(await persistent.settle()).toEqual([]);
    await clean.end();
    const absences = [...persistent.absencesMs, ...clean.absencesMs];
    const [p50, p99, longest] = [50, 99, 100].map(percent => percentile(absences, percent));
    console.log(
      `${kind} nodes: ${persistent.sent} messages; ${absences.length} absences of ${CLIENTS + 5} clients, p50 ${p50}, p99 ${p99}, longest ${longest} ms`,
    );
  },
);
