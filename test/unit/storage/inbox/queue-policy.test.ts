/** The properties of the policy for the length of queues, over generated settings, quotas, stores and sessions. */
import { expect, it } from 'vitest';
import { defaultConfig } from '../../../../src/broker/config/config.js';
import { limitsInForce } from '../../../../src/broker/config/limits.js';
import {
  type GivenSettings,
  type QueueHost,
  resolveQueueSettings,
} from '../../../../src/broker/config/queue-settings.js';
import { countedBytesOf, noCapacityOf, roomBytesOf } from '../../../../src/broker/tenants/queue-quota.js';
import { AMOUNT, STATISTIC, STATISTICS_LENGTH } from '../../../../src/broker/tenants/tenants.js';
import { ownLimits, type QueueLimits, STRICT } from '../../../../src/common/base/queue-limits.js';
import { boundOf, type QueueKind, queuePolicyOf } from '../../../../src/common/base/queue-policy.js';
import { NO_CAPACITY } from '../../../../src/common/contract/message.js';
import { remedyFor } from '../../../../src/common/contract/queue-remedies.js';
import {
  type BacklogUsage,
  backlogUsageMemory,
  exchangeUsage,
} from '../../../../src/storage/inbox/backlog/backlog-usage.js';
import { cases, randomFor } from '../../../support/seed.js';
import type { SeededRandom } from '../../../support/sim/random.js';

const MIB = 2 ** 20;
const NUMBERS = {
  queueMessagesMax: [1, 1000, 50_000],
  queueBytesMax: [2 * MIB, 16 * MIB, 512 * MIB],
  connectedQueuesBytesMax: [0, MIB, 100 * MIB, 128 * MIB, 256 * MIB, 1024 * MIB],
  backlogAwaySecondsMax: [0, 60, 3600, 86_400],
};
type NumberKey = keyof typeof NUMBERS;
const NUMBER_KEYS = Object.keys(NUMBERS) as NumberKey[];

interface Situation {
  readonly given: GivenSettings;
  readonly host: QueueHost;
  readonly kind: QueueKind;
  readonly own: QueueLimits | undefined;
  readonly awayMs: number;
  readonly messageBytes: number;
  readonly diskBytes: number;
}

function situationOf(random: SeededRandom): Situation {
  const given: Record<string, unknown> = {};
  for (const key of NUMBER_KEYS) if (random.chance(0.3)) given[key] = random.pick(NUMBERS[key]);
  if (random.chance(0.15)) given.queueDropPolicy = random.pick(['newest', 'oldest']);
  if (random.chance(0.15)) given.backlogWhileConnected = random.chance(0.5);
  const kind = random.pick<QueueKind>(['clean', 'connected', 'away', 'own']);
  const own = ownLimits(
    random.chance(0.5) ? {} : { queueMessagesMax: random.pick(NUMBERS.queueMessagesMax) },
  );
  const hasDisk = random.chance(0.8);
  return {
    given,
    host: {
      hasDisk,
      memoryBytes: random.pick([512 * MIB, Number.POSITIVE_INFINITY]),
      entryBytesMax: random.pick([MIB, 200 * MIB]),
    },
    kind,
    own: kind === 'own' ? own : undefined,
    awayMs: kind === 'away' ? random.pick([0, 600_000, 7_200_000]) : 0,
    messageBytes: random.pick([100, 10_000, 500_000]),
    diskBytes: hasDisk ? random.pick([50 * MIB, 50_000 * MIB]) : 0,
  };
}

const DEFAULTS = defaultConfig().limits;
const settingsOf = (given: GivenSettings, host: QueueHost) =>
  limitsInForce({ ...DEFAULTS, ...given, ...resolveQueueSettings(given, host) });

function policyIn({ given, host, kind, own }: Situation) {
  return queuePolicyOf(settingsOf(given, host), kind, own);
}

/** Returns the number of messages that the queue takes if it is the only one. */
function lengthIn(situation: Situation): number {
  const { messageBytes, diskBytes, awayMs } = situation;
  const policy = policyIn(situation);
  const { queueMessagesMax, queueBytesMax, strictLimits = 0 } = policy.limits;
  const isInBudget = situation.kind === 'clean' && policy.budgetBytes > 0;
  const always = isInBudget ? 0 : Math.min(queueMessagesMax, queueBytesMax / messageBytes);
  const grownBytes = Math.max(policy.budgetBytes, boundOf(policy, awayMs) === 'disk' ? diskBytes : 0);
  return Math.floor(
    Math.min(
      Math.max(always, grownBytes / messageBytes),
      strictLimits & STRICT.MESSAGES ? queueMessagesMax : Number.POSITIVE_INFINITY,
      strictLimits & STRICT.BYTES ? queueBytesMax / messageBytes : Number.POSITIVE_INFINITY,
    ),
  );
}

const withGiven = (situation: Situation, more: GivenSettings) => ({
  ...situation,
  given: { ...situation.given, ...more },
});

function forAll(name: string, check: (random: SeededRandom) => void): void {
  it(name, () => {
    for (let at = 0; at < cases(500); at++) check(randomFor(`${name} ${at}`));
  });
}

forAll('raising a number that is set never shortens a queue', random => {
  const before = situationOf(random);
  for (const key of NUMBER_KEYS) {
    const value = before.given[key];
    // With 0 there is no budget, so any other value is the first setting of one.
    if (value === undefined || (key === 'connectedQueuesBytesMax' && value === 0 && before.kind === 'clean'))
      continue;
    const after = withGiven(before, { [key]: value + random.pick([1, MIB, 2000 * MIB]) });
    expect(lengthIn(after), `${key} in ${JSON.stringify(before)}`).toBeGreaterThanOrEqual(lengthIn(before));
  }
});

forAll('the first setting of a limit shortens a queue only to that limit', random => {
  const before = situationOf(random);
  const messagesMax = random.pick([1000, 1_000_000]);
  const bytesMax = random.pick([16 * MIB, 4096 * MIB]);
  for (const [more, length] of [
    [{ queueMessagesMax: messagesMax }, messagesMax],
    [{ queueBytesMax: bytesMax }, Math.floor(bytesMax / before.messageBytes)],
    [{ queueDropPolicy: 'oldest' }, Number.POSITIVE_INFINITY],
  ] as const)
    if (!(Object.keys(more)[0] in before.given))
      expect(lengthIn(withGiven(before, more)), JSON.stringify([more, before])).toBeGreaterThanOrEqual(
        Math.min(length, lengthIn(before)),
      );
});

forAll('every store of a node sees the usage that a single store would', random => {
  const stores = 1 + random.below(8);
  const memory = backlogUsageMemory(stores);
  const whole = { grownBytes: 0, readingBytes: 0, readers: 0, diskBytes: 0, offlineBytes: 0, ranges: 0 };
  const parts = Array.from({ length: stores }, (): BacklogUsage => {
    const part = { ...whole };
    for (const key of Object.keys(whole) as (keyof BacklogUsage)[])
      whole[key] += part[key] = random.below(2 ** 20) * MIB;
    return part;
  });
  for (const [index, part] of parts.entries()) exchangeUsage(part, { memory, index });
  for (const [index, part] of parts.entries()) expect(exchangeUsage(part, { memory, index })).toEqual(whole);
});

forAll(
  'growth and dead letters refuse nothing that the quota alone would take, and stay within 2.5 times the quota',
  random => {
    const quota = 4 + random.below(40);
    const figures: number[] = new Array(STATISTICS_LENGTH).fill(0);
    const parts = [
      [STATISTIC.GROWN_CONNECTED, NO_CAPACITY.CONNECTED],
      [STATISTIC.GROWN_OTHERS, NO_CAPACITY.OTHERS],
      [STATISTIC.LETTER_BYTES, NO_CAPACITY.LETTERS],
    ] as const;
    const clientsLeave = random.chance(0.5);
    let withinLimits = 0;
    for (let phase = 0; phase < 12; phase++) {
      const part = random.pick([...parts, undefined]);
      for (let left = random.below(quota); left > 0 && countedBytesOf(figures) < quota; left--) {
        if (part === undefined) withinLimits++;
        else if (noCapacityOf(figures, quota) & part[1]) break;
        else figures[part[0]]++;
        figures[AMOUNT.QUEUED_BYTES]++;
      }
      const connected = figures[STATISTIC.GROWN_CONNECTED];
      expect(countedBytesOf(figures)).toBe(withinLimits);
      expect(figures[AMOUNT.QUEUED_BYTES] - withinLimits).toBeLessThanOrEqual(Math.ceil(2.5 * quota));
      if (figures[AMOUNT.QUEUED_BYTES] < quota) expect(noCapacityOf(figures, quota)).toBe(0);
      if (!clientsLeave)
        expect(roomBytesOf(figures, quota, NO_CAPACITY.CONNECTED)).toBe(quota - withinLimits - connected);
      else if (random.chance(0.5)) {
        figures[STATISTIC.GROWN_OTHERS] += connected;
        figures[STATISTIC.GROWN_CONNECTED] = 0;
      }
    }
  },
);

forAll('the remedy for the bound of a queue lengthens it', random => {
  const before = situationOf(random);
  if (before.kind === 'own') return;
  const node = settingsOf(before.given, before.host);
  // The other tests cover the strict limits, and a node without a disk has no remedy but them.
  if (node.strictLimits !== 0 || !before.host.hasDisk) return;
  const remedy = remedyFor(boundOf(policyIn(before), before.awayMs), {
    clientId: 'c',
    hasOwnLimits: false,
    node,
  });
  const raised = NUMBER_KEYS.filter(key => remedy.includes(key));
  const after = withGiven(before, Object.fromEntries(raised.map(key => [key, 1000 * node[key] + 1_000_000])));
  // The remedy `absence` helps only as far as the disk does, and the next remedy then names the disk.
  const needsDisk = remedy === 'enlarge the disk' || raised.includes('backlogAwaySecondsMax');
  const diskBytes = needsDisk ? 1_000_000 * MIB : before.diskBytes;
  expect(lengthIn({ ...after, diskBytes }), `${remedy} in ${JSON.stringify(before)}`).toBeGreaterThan(
    lengthIn(before),
  );
});
