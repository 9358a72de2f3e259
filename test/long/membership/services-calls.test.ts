/** Three processes call a service that some of them serve, while a server dies, freezes or restarts. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { freePort } from '../../support/e2e/broker.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { EchoFleet, expectNoFailures, type Samples } from '../../support/long/echo/echo-fleet.js';
import { EchoProcess } from '../../support/long/echo/echo-process.js';
import { useMeasurements } from '../../support/long/measurements.js';

/** In this time the other hosts declare a frozen host dead and close their connections to it. */
const FROZEN_MS = 8 * TIMINGS.probeIntervalMs;
const CALLS = 300;
const PAUSE_MS = 10;

let directory: string;
let fleet: EchoFleet;
let a: EchoProcess;
let b: EchoProcess;
let c: EchoProcess;
const measured = useMeasurements('calls between three processes');

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-echo-'));
  const ports = [await freePort(), await freePort(), await freePort()];
  const seeds = ports.map(port => `127.0.0.1:${port}`);
  const make = async (name: string, port: number): Promise<EchoProcess> => {
    const rpcPort = await freePort();
    return new EchoProcess({ name, host: '127.0.0.1', port, rpcPort, seeds, journal: join(directory, name) });
  };
  a = await make('a', ports[0]!);
  b = await make('b', ports[1]!);
  c = await make('c', ports[2]!);
  fleet = new EchoFleet([a, b, c], PAUSE_MS);
});
afterEach(async context => {
  if (context.task.result?.state === 'fail')
    for (const one of fleet.all) console.error(`log of ${one.name}:\n${one.log()}`);
  expect(await fleet.wrongOutcomes()).toEqual([]);
});
afterAll(async () => {
  await fleet.close();
  rmSync(directory, { recursive: true, force: true });
});

/** Makes `CALLS` calls from `one`, and returns how many of them each server has answered. */
async function spread(one: EchoProcess): Promise<Record<string, number>> {
  const requests = Array.from({ length: CALLS }, (_, at) => String(at));
  const answers = await one.call('ask', { method: 'any', requests, deadlineMs: DEADLINE_MS });
  const counts: Record<string, number> = {};
  for (const answer of answers) counts[answer] = (counts[answer] ?? 0) + 1;
  return counts;
}

describe('a service on two of three processes', () => {
  it('is found from all three, and gets their calls in turn', async () => {
    await fleet.settle([a, b]);
    for (const one of fleet.all)
      expect(await spread(one)).toEqual({ [a.serverId]: CALLS / 2, [b.serverId]: CALLS / 2 });
  });

  it('routes a direct call to the named server', async () => {
    await fleet.settle([a, b]);
    const ids = [a.serverId, b.serverId];
    for (const one of fleet.all) {
      const asked = { method: 'direct', requests: [...ids, 'nobody'], deadlineMs: DEADLINE_MS } as const;
      const answers = await one.call('ask', asked);
      expect(answers).toEqual([...ids, expect.stringMatching(/^server-not-found: .*nobody/)]);
    }
  });
});

describe('a server that dies by kill -9 under load', () => {
  it.each([1, 2, 3])('fails no idempotent call (round %i)', async round => {
    await fleet.settle([a, b]);
    const victim = round % 2 === 1 ? b : a;
    const callers = fleet.all.filter(one => one !== victim);
    await fleet.load(callers, [a, b]);
    const atMs = Date.now();
    await victim.kill9();
    const after = await fleet.expectAnswers(callers, []);
    const seen = expectNoFailures([...after, ...(await fleet.stopLoads(callers))]);
    const gone = callers
      .flatMap(({ events }) => events)
      .filter(event => event.kind === 'gone' && event.atMs >= atMs);
    expect(gone, 'the calls were retried before the membership noticed the death').toEqual([]);
    measured.push(`kill -9: ${seen.text}`);
  });
});

describe('a host that freezes under load', () => {
  it('fails no idempotent call, and all calls are answered while it is still frozen', async () => {
    await fleet.settle([a, b]);
    const callers = [a, c];
    await fleet.load(callers, [a, b]);
    const atMs = Date.now();
    const detected = () =>
      callers.flatMap(({ events }) =>
        events
          .filter(event => event.kind === 'gone' && event.name === b.name && event.atMs >= atMs)
          .map(event => event.atMs - atMs),
      );
    b.signal('SIGSTOP');
    await eventually(async () => expect(detected()).toHaveLength(callers.length));
    const seen = expectNoFailures(await fleet.stopLoads(callers));
    b.signal('SIGCONT');
    const back = await fleet.agree(fleet.all, [a, b]);
    const times = detected().map(ms => `${ms} ms`);
    measured.push(
      `SIGSTOP: ${seen.text}; the underlay says so after ${times.join(' and ')}; back ${Math.round(back)} ms after SIGCONT`,
    );
  });
});

describe('a caller that freezes itself', () => {
  it.each([2 * TIMINGS.probeIntervalMs, FROZEN_MS])(
    'continues after %i ms, and fails no idempotent call',
    async frozenMs => {
      await fleet.settle([a, b]);
      await fleet.load(fleet.all, [a, b]);
      c.signal('SIGSTOP');
      await sleep(frozenMs);
      c.signal('SIGCONT');
      await fleet.agree(fleet.all, [a, b]);
      const after = await fleet.expectAnswers([c], [a, b]);
      const others = expectNoFailures(await fleet.stopLoads([a, b]));
      const seen = expectNoFailures([...after, ...(await fleet.stopLoads([c]))]);
      measured.push(`SIGSTOP of a caller for ${frozenMs} ms: ${seen.text}; the others: ${others.text}`);
    },
  );
});

describe('all three, restarted one after another under load', () => {
  it('fail no idempotent call', async () => {
    await fleet.settle(fleet.all);
    const samples: Samples[] = await fleet.load(fleet.all, fleet.all);
    for (const one of fleet.all) {
      samples.push(await fleet.stop(one));
      await one.start();
      await fleet.serve(one);
      await fleet.agree(fleet.all, fleet.all);
      samples.push(...(await fleet.load([one], fleet.all)));
    }
    samples.push(...(await fleet.stopLoads(fleet.all)));
    const seen = expectNoFailures(samples);
    measured.push(`rolling restart: ${seen.text}`);
    expect(seen.unknownOutcomes, 'an orderly stop leaves no outcome unknown').toBe(0);
  });
});
