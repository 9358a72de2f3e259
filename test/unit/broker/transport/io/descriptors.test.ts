import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { DEADLINE_MS } from '../../../../support/e2e/deadline.js';
import { lacksProgram } from '../../../../support/requirements.js';
import { IMPLEMENTATIONS, isSecure } from '../../../../support/unit/broker/transport/io/listener-rig.js';
import { wsOptions } from '../../../../support/unit/broker/transport/io/options.js';

const SCRIPT = 'test/support/unit/broker/transport/io/no-descriptors.mjs';
const OTHER_PORTS = ['other http', 'other gossip', 'other grpc', 'other links'];

it
  .skipIf(lacksProgram('prlimit', 'bash'))
  .each([...IMPLEMENTATIONS.filter(name => !isSecure(name)), ...OTHER_PORTS])(
  'a thread rests while the process has no descriptors, and accepts again afterwards (%s)',
  async name => {
    const args = [SCRIPT, ...name.split(' '), JSON.stringify({ ...wsOptions(), slots: undefined })];
    const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: DEADLINE_MS });
    expect(stdout).toBe('rests\n');
  },
);
