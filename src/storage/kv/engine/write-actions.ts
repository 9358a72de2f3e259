/** Chooses what a store does with its write buffer after a write and once a second. io/write-policy.ts supplies the facts and acts. */

/** io/logged-file.ts describes the modes. */
export type LogMode = 'absent' | 'plain' | 'segmented' | 'stepped';

/** A write of this size is committed if that is cheap, and is then written only once. */
export const BULK_BYTES = 256 * 1024; // @tiny 2048 16384
/** A buffer is due at this age. */
export const BUFFER_SECONDS = 300;
/** A quiet second counts many times, so that a quiet store soon frees its memory and stops quickly. */
const QUIET_WEIGHT = 30;
/** So many keys that fit into one step belong to queues, whose removals free their space only in the data file. */
const WAITING_KEYS_MAX = 2048;

export interface WriteFacts {
  readonly mode: LogMode;
  /** True if the write has opened a transaction of the data file. */
  readonly isInTransaction: boolean;
  /** The size of the write's changes in the buffer. */
  readonly bytes: number;
  /** True if the write has taken the buffer past a multiple of the small buffer's size. */
  readonly hasGrown: boolean;
  /** True if the free disk space allows the log to become stepped. */
  readonly allowsSteps: boolean;
  /** True if the write is small, and the data file has so few pages that any commit is cheap. */
  readonly isSmallStore: boolean;
  /** Returns true if a log that is not stepped has room for the write. */
  staysSmall(): boolean;
  /** Returns true if a commit of the buffer dirties few pages. It may visit every key, so it is asked last. */
  isCheap(): boolean;
}

/** Each action but `commit` ends with an append to the log. */
export type WriteAction = 'commit' | 'append' | 'enlarge-buffer' | 'make-stepped';

export function actionAfterWrite(write: WriteFacts): WriteAction {
  if (write.isInTransaction) return 'commit';
  if (write.mode === 'stepped') {
    if ((write.hasGrown || write.bytes >= BULK_BYTES) && write.isCheap()) return 'commit';
    return write.hasGrown ? 'enlarge-buffer' : 'append';
  }
  if (write.bytes === 0 || write.staysSmall()) return 'append';
  return !write.allowsSteps || write.isSmallStore || write.isCheap() ? 'commit' : 'make-stepped';
}

export interface BufferAge {
  readonly seconds: number;
  /** True if the buffer is due whatever its age, and is written back as fast as the writes allow. */
  readonly isHurried: boolean;
}

export const NEW_BUFFER: BufferAge = { seconds: 0, isHurried: false };

export interface SecondFacts {
  readonly mode: Exclude<LogMode, 'absent'>;
  /** True if the log takes no records or has lost a file, so that it cannot make another write durable. */
  readonly isUnusable: boolean;
  /** True if the disk has too little space for a log in this mode, or had when the log began to wind down. */
  readonly isDiskShort: boolean;
  readonly hasWriteBack: boolean;
  /** True if the buffers need more than one step. */
  readonly isLarge: boolean;
  /** True if the disk has too little space for large buffers. */
  readonly lacksSpace: boolean;
  /** The number of keys in the buffer. */
  readonly keys: number;
  /** True if this second has brought hardly any changes. */
  readonly isQuiet: boolean;
  /** True if this second has brought many short-lived values, and the free disk space allows segments. */
  readonly wantsSegments: boolean;
}

/** `end-log` ends the log at once, and `wind-down` does that in steps between which the store serves. */
export type SecondAction = 'none' | 'end-log' | 'wind-down' | 'step' | 'freeze' | 'commit' | 'begin-segments';

/** Returns the action of a second, and the age that the buffer has before that action. */
export function actionOfSecond(
  second: SecondFacts,
  lastAge: BufferAge,
): { readonly action: SecondAction; readonly age: BufferAge } {
  if (second.isUnusable) return { action: 'end-log', age: lastAge };
  if (second.isDiskShort) return { action: second.mode === 'plain' ? 'end-log' : 'wind-down', age: lastAge };
  const age = ageAfter(second, lastAge);
  if (second.hasWriteBack) return { action: 'step', age };
  if (age.isHurried || age.seconds >= BUFFER_SECONDS)
    return { action: second.isLarge ? 'freeze' : 'commit', age };
  return { action: second.mode === 'plain' && second.wantsSegments ? 'begin-segments' : 'none', age };
}

function ageAfter({ isLarge, lacksSpace, keys, isQuiet }: SecondFacts, age: BufferAge): BufferAge {
  if (isLarge ? lacksSpace : keys > WAITING_KEYS_MAX) return { ...age, isHurried: true };
  if (!isLarge && keys === 0) return age;
  return { ...age, seconds: age.seconds + (isLarge && isQuiet ? QUIET_WEIGHT : 1) };
}
