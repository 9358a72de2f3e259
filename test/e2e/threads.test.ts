import { readdirSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { lacks } from '../requirements.js';
import { get, useBroker } from './broker.js';
import { connect, unique } from './client/client.js';
import { eventually } from './deadline.js';
import { LONG } from './rotation.js';

/** Returns the CPUs that each thread of a process may run on, in the kernel's list format. */
function allowedCpus(pid: number | 'self'): string[] {
  return readdirSync(`/proc/${pid}/task`).map(thread => {
    const status = readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8');
    return status.match(/^Cpus_allowed_list:\s*(.*)$/m)![1]!;
  });
}

const [allowed] = allowedCpus('self');
const cpu = allowed!.match(/^\d+/)![0];

describe('threads.match', LONG, () => {
  const broker = useBroker({ set: { 'threads.mqtt': 4, 'threads.match': 4, 'sys.intervalSeconds': 0 } });

  it('gives each match thread exactly the look-ups of its mqtt thread, and none more than 40 %', async () => {
    const clients = await Promise.all(Array.from({ length: 800 }, () => connect(broker, { version: 5 })));
    const byThread = async (name: string) => {
      const { body } = await get(broker.metricsPort, '/metrics');
      return [...body.matchAll(new RegExp(`^shoalmq_${name}-\\d"} (\\d+)$`, 'gm'))].map(([, value]) =>
        Number(value),
      );
    };
    await Promise.all(clients.map(client => client.publish(unique('t'), 'x', { qos: 1 })));
    const lookUps = await byThread('match_seconds_count{thread="match');
    expect(lookUps).toHaveLength(4);
    expect(Math.max(...lookUps) / clients.length).toBeLessThanOrEqual(0.4);
    await eventually(async () =>
      expect(await byThread('connections{transport="tcp",thread="mqtt')).toEqual(lookUps),
    );
  });
});

describe.skipIf(lacks(allowed === cpu ? 'pinning needs two CPUs' : undefined))('threads.pin', () => {
  const broker = useBroker({ set: { 'threads.mqtt': 2, 'threads.pin': `[${cpu}]` } });

  it('binds the mqtt, match and apply threads to the CPUs of the list, and no other thread', async () => {
    const bound = allowedCpus(broker.process!.pid!).filter(list => list === cpu);
    expect(bound).toHaveLength(4);
    expect(allowedCpus(broker.process!.pid!)).toContain(allowed);
    const client = await connect(broker, { version: 5 });
    const topic = unique('t');
    await client.subscribe(topic, { qos: 1 });
    await client.publish(topic, 'x', { qos: 1 });
    await client.receive({ payload: 'x' });
  });
});
