/** A fleet that is larger than a stop ends without time, and a way to let a stop run out of time. */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { ENDS_AT_STOP_MAX } from '../../../src/broker/mqtt/session/closing.js';
import type { Broker, Settings } from './broker.js';
import { connect } from './client/client.js';

export const TOPICS = Array.from({ length: ENDS_AT_STOP_MAX + 40 }, (_, at) => `state/${at}`).sort();

/** Connects a device for each topic. Its retained will has the topic as its payload. */
export function connectFleet(broker: Broker, clean = true) {
  return Promise.all(
    TOPICS.map(topic =>
      connect(broker, {
        version: 4,
        clientId: topic,
        clean,
        will: { topic, payload: topic, qos: 1, retain: true },
      }),
    ),
  );
}

/** Returns the settings of a plugin that blocks its thread at the first device's end, until the stop has no time left. */
export function slowStop(): Settings {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-stop-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const plugin = join(folder, 'plugin.mjs');
  writeFileSync(
    plugin,
    `let count = 0;
    function disconnected({ clientId }) {
      if (clientId.startsWith('state/') && count++ === 0)
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000);
    }
    export const hooks = { observer: { disconnected } };`,
  );
  return { 'auth.plugin': plugin, 'auth.anonymous': true, 'threads.mqtt': 1, 'shutdown.timeoutMs': 16_000 };
}

export function hasStopRecord(broker: Broker): boolean {
  return existsSync(join(broker.dataDir, 'data', 'stop'));
}
