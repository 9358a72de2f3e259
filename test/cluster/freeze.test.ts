/** Three nodes, one of which is late by a second: it stands still so long again and again. */
import { expect, it } from 'vitest';
import { connect, sleep, unique } from '../e2e/client/client.js';
import { type ClusterHost, eventually, expectWhole, NEWS_MS, useCluster } from '../e2e/cluster-host.js';

const LATE_MS = 1_000;
/** Long enough to read and answer what has come meanwhile. */
const AWAKE_MS = 150;
const SUBSCRIPTIONS = 8;

const hosts = useCluster();

/** Makes a node late until the answer is called, which resolves when it is well. */
function delay({ broker }: ClusterHost): () => Promise<void> {
  const pid = broker.process!.pid!;
  let isLate = true;
  const end = (async () => {
    while (isLate) {
      process.kill(pid, 'SIGSTOP');
      await sleep(LATE_MS);
      process.kill(pid, 'SIGCONT');
      await sleep(AWAKE_MS);
    }
  })();
  return () => {
    isLate = false;
    return end;
  };
}

/** What the doctor of a node says of subscriptions that c has not confirmed. */
async function complaints(host: ClusterHost): Promise<string[]> {
  const findings = await host.findings();
  return findings.map(({ what }) => what).filter(what => /\bc\b.* has not confirmed/.test(what));
}

it('a SUBACK means the same with a late node, and the doctor names who holds it up', async () => {
  const [a, b, c] = hosts as [ClusterHost, ClusterHost, ClusterHost];
  const reader = await connect(a.broker);
  const writers = [await connect(b.broker), await connect(c.broker)];
  const recover = delay(c);
  try {
    let isNamed = false;
    const named = eventually(2 * NEWS_MS, async () =>
      expect(await complaints(a)).toEqual([expect.stringContaining('SUBACKs wait for c')]),
    ).finally(() => {
      isNamed = true;
    });
    const heard = (async () => {
      for (let i = 0; i < SUBSCRIPTIONS || !isNamed; i++) {
        const topic = unique('late/');
        await reader.subscribe(topic);
        for (const writer of writers) writer.post(topic, 'x');
        for (const _ of writers) await reader.expect('publish', { topic });
      }
    })();
    await Promise.all([named, heard]);
  } finally {
    await recover();
  }
  await expectWhole(hosts, NEWS_MS);
  await eventually(NEWS_MS, async () => expect(await complaints(a)).toEqual([]));
});
