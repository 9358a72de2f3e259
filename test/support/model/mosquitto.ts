/** Runs mosquitto for the tests of the surrounding block. It is an independent server, so it shows faults of the model. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll } from 'vitest';
import { freePort } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import type { Target } from '../e2e/client/wire.js';
import { eventually } from '../e2e/deadline.js';
import { findProgram } from '../requirements.js';

export function useMosquitto({ queuesQos0 = false } = {}): Target {
  const target = { host: '127.0.0.1', ports: { tcp: 0 } };
  let folder: string;
  let server: ChildProcess;
  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoalmq-mosquitto-'));
    target.ports.tcp = await freePort();
    const file = join(folder, 'mosquitto.conf');
    const lines = [
      `listener ${target.ports.tcp} ${target.host}`,
      'allow_anonymous true',
      'set_tcp_nodelay true',
      // Otherwise a client of MQTT 3 gets the QoS of any one of its overlapping filters, not the highest.
      'allow_duplicate_messages true',
      'max_inflight_messages 0',
      'max_queued_messages 0',
      `queue_qos0_messages ${queuesQos0}`,
    ];
    writeFileSync(file, `${lines.join('\n')}\n`);
    server = spawn(findProgram('mosquitto')!, ['-c', file], { stdio: 'ignore' });
    await eventually(async () => (await connect(target)).disconnect());
  });
  afterAll(async () => {
    if (server.kill('SIGKILL')) await once(server, 'exit');
    rmSync(folder, { recursive: true });
  });
  return target;
}
