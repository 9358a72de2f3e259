import { expect, it, vi } from 'vitest';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { memoryLimitOf } from '../../../../src/broker/config/memory.js';

const MIB = 2 ** 20;

it.for([
  ['auto', 0, undefined, 256],
  ['auto', 2 ** 64, undefined, 256],
  ['auto', 512 * MIB, { bytes: 512 * MIB, isConfigured: false }, 128],
  ['off', 512 * MIB, undefined, 128],
  [384 * MIB, 0, { bytes: 384 * MIB, isConfigured: true }, 96],
  [1024 * MIB, 512 * MIB, { bytes: 512 * MIB, isConfigured: true }, 128],
] as const)(
  'derives the limit and the budget from %s in a container of %s',
  ([setting, container, limit, budgetMib], { onTestFinished }) => {
    const spy = vi.spyOn(process, 'constrainedMemory').mockReturnValue(container);
    onTestFinished(() => spy.mockRestore());
    const { node, limits } = loadConfig({ set: [`node.memoryBytesMax=${setting}`], env: {} });
    expect([memoryLimitOf(node.memoryBytesMax), limits.connectedQueuesBytesMax / MIB]).toEqual([
      limit,
      budgetMib,
    ]);
  },
);
