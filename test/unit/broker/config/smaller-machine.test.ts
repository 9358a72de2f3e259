/** A configuration runs on a node with less memory than the machine for which it was written. */
import { describe, expect, it } from 'vitest';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { contradictions } from '../../../../src/broker/config/contradictions.js';
import { memoryWarnings } from '../../../../src/broker/config/oversized-limits.js';

const MIB = 2 ** 20;

/** The limits that release 0.10.0 has written on a machine with 24 GiB. */
const IMPORTED = {
  topicLevelsMax: 201,
  topicBytesMax: 65_535,
  topicLevelBytesMax: 65_535,
  clientIdBytesMax: 65_535,
  subscriptionsPerSessionMax: 1_000_000,
  packetBytesMax: 241 * MIB,
};
/** It has added these for `max_queued_bytes 10000000`. */
const IMPORTED_QUEUES = {
  ...IMPORTED,
  queueMessagesMax: 1000,
  queueBytesMax: 10_000_000,
  connectedQueuesBytesMax: 482 * MIB + 8192,
  backlogAwaySecondsMax: 0,
  backlogWhileConnected: false,
};

function loadWith(memoryMib: number, limits: object) {
  const values = Object.fromEntries(Object.entries(limits).map(([key, value]) => [`limits.${key}`, value]));
  const input = { set: [`node.memoryBytesMax=${memoryMib * MIB}`], env: {}, values };
  const config = loadConfig(input);
  const warnings = [...contradictions(config), ...memoryWarnings(config.limits, memoryMib * MIB)];
  return { ...config.limits, warnings };
}

describe('an imported configuration', () => {
  it.each([IMPORTED, IMPORTED_QUEUES])('fits a small memory, and says so (%#)', limits => {
    expect(loadWith(256, limits)).toMatchObject({
      packetBytesMax: 32 * MIB,
      connectedQueuesBytesMax: 64 * MIB,
      warnings: [expect.stringContaining('an eighth of')],
    });
  });

  it.each([IMPORTED, IMPORTED_QUEUES])(
    'keeps its sizes with enough memory, without a warning (%#)',
    limits => {
      expect(loadWith(1024, limits)).toMatchObject({
        packetBytesMax: 241 * MIB,
        connectedQueuesBytesMax: 482 * MIB + 8192,
        warnings: [],
      });
    },
  );

  it('keeps a budget that the operator has raised since', () => {
    const limits = { ...IMPORTED_QUEUES, packetBytesMax: MIB, connectedQueuesBytesMax: 300 * MIB };
    expect(loadWith(512, limits)).toMatchObject({ connectedQueuesBytesMax: 300 * MIB, warnings: [] });
  });

  it('is still warned of a queue that no ordinary packet fits into', () => {
    expect(loadWith(1024, { ...IMPORTED_QUEUES, queueBytesMax: 50_000 }).warnings).toEqual([
      expect.stringContaining('limits.queueBytesMax (50000) is too small'),
    ]);
  });
});

describe("an operator's configuration", () => {
  it('keeps its packet limit with a warning, but that raises the budget only to half of the memory', () => {
    expect(loadWith(256, { packetBytesMax: 241 * MIB })).toMatchObject({
      packetBytesMax: 241 * MIB,
      connectedQueuesBytesMax: 128 * MIB,
      warnings: [expect.stringMatching(/^limits.packetBytesMax .* too large .* 256 MiB/)],
    });
  });

  it('keeps its budget with a warning', () => {
    expect(loadWith(256, { connectedQueuesBytesMax: 256 * MIB })).toMatchObject({
      connectedQueuesBytesMax: 256 * MIB,
      warnings: [expect.stringMatching(/^limits.connectedQueuesBytesMax .* too large/)],
    });
  });
});
