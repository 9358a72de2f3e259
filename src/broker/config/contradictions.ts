import { areImported } from './imported-limits.js';
import { LIMITS, queueBytesFor } from './limits.js';
import { loginWarnings } from './login-warnings.js';
import type { Config } from './schema.js';

/** Returns a warning for each pair of valid settings of which one defeats the other, and names the consequence. */
export function contradictions(config: Config): string[] {
  const { limits } = config;
  const found = loginWarnings(config).map(({ what, remedy }) => `${what} ${remedy}`);
  const { packetBytesMax, queueBytesMax, retainedBytesMax, keepAliveSecondsDefault, keepAliveSecondsMax } =
    limits;
  const packets = `limits.packetBytesMax (${packetBytesMax})`;
  // An import allows large packets although nobody has asked for them, so they need not fit into a queue.
  const expectedBytes = areImported(limits)
    ? Math.min(packetBytesMax, LIMITS.packetBytesMax.initial)
    : packetBytesMax;
  if (queueBytesMax !== undefined && queueBytesMax < queueBytesFor(expectedBytes))
    found.push(
      `limits.queueBytesMax (${queueBytesMax}) is too small for a message of ${packets}: no queue can hold it, and its publisher is refused (0x97)`,
    );
  if (retainedBytesMax < packetBytesMax)
    found.push(
      `limits.retainedBytesMax (${retainedBytesMax}) is below ${packets}: the largest messages are never retained`,
    );
  if (keepAliveSecondsDefault > keepAliveSecondsMax)
    found.push(
      `limits.keepAliveSecondsDefault (${keepAliveSecondsDefault}) is above limits.keepAliveSecondsMax (${keepAliveSecondsMax}), so the maximum applies`,
    );
  return found;
}
