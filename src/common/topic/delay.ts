import { isReserved } from './topic.js';

export const DELAYED_PREFIX = '$delayed/';

const FORM = /^\$delayed\/\d+\/./s;

/** As in EMQX, a number from this one on is a Unix time, which may be at most this many seconds away. */
const SECONDS_LIMIT = 42_949_670;

/** The meaning of the topic name `$delayed/SECONDS/TOPIC`. */
export interface Delay {
  readonly kind: 'valid';
  readonly topic: string;
  readonly dueMs: number;
}

export interface InvalidDelay {
  readonly kind: 'invalid';
  readonly why: string;
}

/** Reads a valid topic name that was published at `nowMs`. Returns undefined if it does not begin with `$delayed/`. */
export function parseDelay(name: string, nowMs: number): Delay | InvalidDelay | undefined {
  if (!name.startsWith(DELAYED_PREFIX)) return undefined;
  const slashAt = name.indexOf('/', DELAYED_PREFIX.length);
  if (!FORM.test(name)) return invalid('the topic must be $delayed/SECONDS/TOPIC, with whole seconds');
  const topic = name.slice(slashAt + 1);
  if (topic.startsWith(DELAYED_PREFIX) || isReserved(topic))
    return invalid('a topic below $delayed/, $SYS/ or $share/ cannot be delayed');
  const seconds = Number(name.slice(DELAYED_PREFIX.length, slashAt));
  const delayMs = seconds * 1000 - (seconds < SECONDS_LIMIT ? 0 : nowMs);
  if (Math.abs(delayMs) >= SECONDS_LIMIT * 1000)
    return invalid(`SECONDS must be below ${SECONDS_LIMIT}, or a Unix time within that many seconds`);
  return { kind: 'valid', topic, dueMs: Math.round(nowMs + Math.max(0, delayMs)) };
}

function invalid(reason: string): InvalidDelay {
  return { kind: 'invalid', why: reason };
}
