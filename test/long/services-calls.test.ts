import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { freePort } from '../e2e/broker.js';
import { eventually } from '../e2e/cluster-host.js';
import { EchoFleet, type Laps, serversOf, unnoticed } from './echo/echo-fleet.js';
import { EchoProcess } from './echo/echo-process.js';

/**
 * Three real processes, and a service on some of them that all three call: who is asked, and what a caller gets to see
 * when a server dies, freezes or is restarted. What was measured is printed beside the bounds, which are the issue's.
 */

/** What is promised of a broken connection, and of a frozen host: the underlay's detection time. */
const BROKEN_MS = 1_000;
const DETECTED_MS = 10_000;
/** Long enough to be given up by the others, and for its connections to be closed. */
const FROZEN_MS = 8_000;
const ASKED = 300;
/** As much load as the machine bears beside other suites. */
const PAUSE_MS = 10;

let directory: string;
let fleet: EchoFleet;
let a: EchoProcess;
let b: EchoProcess;
let c: EchoProcess;
const measured: string[] = [];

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
    for (const one of fleet.all) console.error(`log of ${one.name}:\n${one.words()}`);
  expect(await fleet.untruths()).toEqual([]);
});
afterAll(async () => {
  await fleet.close();
  rmSync(directory, { recursive: true, force: true });
  console.log(`calls between three processes:${measured.map(row => `\n  ${row}`).join('')}`);
});

/** How many of `ASKED` calls of each process came to which server. */
async function shares(one: EchoProcess, method: 'any' | 'turn'): Promise<Record<string, number>> {
  const requests = Array.from({ length: ASKED }, (_, at) => String(at));
  const answers = await one.tell('ask', { method, requests, deadlineMs: 5_000 });
  const counts: Record<string, number> = {};
  for (const answer of answers) counts[answer] = (counts[answer] ?? 0) + 1;
  return counts;
}

describe('a service on two of three processes', () => {
  it('is found from all three, and each mode spreads as it should', async () => {
    await fleet.settle([a, b]);
    for (const one of fleet.all) {
      const { [a.serverId]: atA = 0, [b.serverId]: atB = 0, ...others } = await shares(one, 'any');
      expect(others).toEqual({});
      expect(Math.abs(atA - atB), 'half of them, within five standard deviations').toBeLessThan(
        5 * Math.sqrt(ASKED),
      );
    }
    expect(await shares(a, 'turn')).toEqual({ [a.serverId]: ASKED });
    expect(await shares(b, 'turn')).toEqual({ [b.serverId]: ASKED });
    expect(await shares(c, 'turn')).toEqual({ [a.serverId]: ASKED / 2, [b.serverId]: ASKED / 2 });
  });

  it('is the same server for a key, whoever asks; and the one that is named', async () => {
    await fleet.settle([a, b]);
    const ids = [a.serverId, b.serverId];
    const requests = Array.from({ length: 50 }, (_, at) => `key ${at}`);
    const keyed = fleet.all.map(one => one.tell('ask', { method: 'keyed', requests, deadlineMs: 5_000 }));
    const [first, ...others] = await Promise.all(keyed);
    expect(new Set(first)).toEqual(new Set(ids));
    for (const other of others) expect(other).toEqual(first);
    for (const one of fleet.all) {
      const asked = { method: 'direct', requests: [...ids, 'nobody'], deadlineMs: 5_000 } as const;
      const answers = await one.tell('ask', asked);
      expect(answers).toEqual([...ids, expect.stringMatching(/^server-not-found: .*nobody/)]);
    }
  });
});

describe('a server that dies by kill -9 under load', () => {
  it.each([1, 2, 3])('is noticed by no idempotent call, and nobody waits for a second (%i)', async round => {
    await fleet.settle([a, b]);
    const victim = round % 2 === 1 ? b : a;
    const callers = fleet.all.filter(one => one !== victim);
    expect(serversOf(await fleet.load(callers))).toEqual([a.serverId, b.serverId]);
    await victim.kill9();
    await sleep(2_000);
    const seen = unnoticed(await fleet.rested(callers));
    measured.push(`kill -9: ${seen.words}`);
    expect(seen.longestMs).toBeLessThan(BROKEN_MS);
  });
});

describe('a host that freezes under load', () => {
  it('is noticed by no idempotent call, and nobody waits for longer than the underlay', async () => {
    await fleet.settle([a, b]);
    const callers = [a, c];
    expect(serversOf(await fleet.load(callers))).toEqual([a.serverId, b.serverId]);
    const atMs = Date.now();
    const detected = () =>
      callers.flatMap(({ told }) =>
        told
          .filter(news => news.kind === 'gone' && news.name === b.name && news.atMs >= atMs)
          .map(news => news.atMs - atMs),
      );
    b.signal('SIGSTOP');
    await eventually(2 * DETECTED_MS, async () => expect(detected()).toHaveLength(callers.length));
    const seen = unnoticed(await fleet.rested(callers));
    b.signal('SIGCONT');
    const back = await fleet.agree(fleet.all, [a, b]);
    const told = detected().map(ms => `${ms} ms`);
    measured.push(
      `SIGSTOP: ${seen.words}; the underlay says so after ${told.join(' and ')}; back ${Math.round(back)} ms after SIGCONT`,
    );
    expect(seen.longestMs).toBeLessThan(DETECTED_MS);
    expect(seen.longestMs).toBeLessThan(Math.max(...detected()) + BROKEN_MS);
  });
});

describe('a caller that freezes itself', () => {
  it.each([2_000, FROZEN_MS])(
    'goes on where it was after %i ms, and fails no idempotent call',
    async frozenMs => {
      await fleet.settle([a, b]);
      await fleet.load(fleet.all);
      const sinceMs = performance.now();
      c.signal('SIGSTOP');
      await sleep(frozenMs);
      c.signal('SIGCONT');
      const tookMs = performance.now() - sinceMs;
      await fleet.agree(fleet.all, [a, b]);
      await sleep(1_000);
      const others = unnoticed(await fleet.rested([a, b]));
      const seen = unnoticed(await fleet.rested([c]));
      measured.push(`SIGSTOP of a caller for ${frozenMs} ms: ${seen.words}; the others: ${others.words}`);
      expect(others.longestMs).toBeLessThan(BROKEN_MS);
      expect(seen.longestMs - tookMs).toBeLessThan(BROKEN_MS);
    },
  );
});

describe('all three, restarted one after another under load', () => {
  it('fail not one idempotent call', async () => {
    await fleet.settle(fleet.all);
    const laps: Laps[] = await fleet.load(fleet.all);
    for (const one of fleet.all) {
      laps.push(await fleet.stop(one));
      await one.start();
      await fleet.serve(one);
      await fleet.agree(fleet.all, fleet.all);
      laps.push(...(await fleet.load([one])));
    }
    laps.push(...(await fleet.rested(fleet.all)));
    const seen = unnoticed(laps);
    measured.push(`rolling restart: ${seen.words}`);
    expect(seen.longestMs).toBeLessThan(BROKEN_MS);
    expect(seen.doubtful, 'who goes in order leaves nobody in doubt').toBe(0);
  });
});
