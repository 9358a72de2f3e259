/**
 * Keeps the archive thread away from a file that exhausts its heap. The thread notes in shared memory which file it is
 * reading, so the main thread can blame that file after the thread's death. Nothing is stored: the next start of the node,
 * which may be a better release, tries the file again. The thread also notes whether its death would lose anything.
 */

/** This suffices for every name of io/file-names.ts, and its length. */
const NAME_BYTES = 128;
const IS_WRITING = NAME_BYTES;
const HAS_UNSAVED_GAPS = NAME_BYTES + 1;
/** One death is no proof, because other work goes on during a conversion. */
const DEATHS_MAX = 2;
const FILES_MAX = 10_000;

/** The main thread gives this to each new archive thread. */
export interface GuardState {
  readonly current: SharedArrayBuffer;
  /** The number of threads that have died of each file. */
  readonly deaths: Map<string, number>;
}

export class FileGuard {
  readonly state: GuardState;
  private readonly bytes: Buffer;

  constructor(state: GuardState = { current: new SharedArrayBuffer(NAME_BYTES + 2), deaths: new Map() }) {
    this.state = state;
    this.bytes = Buffer.from(state.current);
  }

  /** The name of the file that the archive thread is reading, or an empty text. */
  get current(): string {
    return this.bytes.toString('latin1', 1, 1 + this.bytes[0]!);
  }

  set current(name: string) {
    this.bytes[0] = this.bytes.write(name, 1, 'latin1');
  }

  set isWriting(is: boolean) {
    this.bytes[IS_WRITING] = Number(is);
  }

  set hasUnsavedGaps(has: boolean) {
    this.bytes[HAS_UNSAVED_GAPS] = Number(has);
  }

  /** True if the previous thread has died of a file, and all that it had taken was with the operating system by then. */
  get hasDiedWithoutLoss(): boolean {
    return this.current !== '' && this.bytes[IS_WRITING] === 0 && this.bytes[HAS_UNSAVED_GAPS] === 0;
  }

  /** Counts a death of the thread against the file that it was reading, and returns that file's name. */
  blame(): string | undefined {
    const { current } = this;
    const { deaths } = this.state;
    if (current === '') return undefined;
    deaths.set(current, (deaths.get(current) ?? 0) + 1);
    if (deaths.size > FILES_MAX) deaths.delete(deaths.keys().next().value!);
    return current;
  }

  isSuspect(name: string): boolean {
    return this.state.deaths.has(name);
  }

  isFatal(name: string): boolean {
    return (this.state.deaths.get(name) ?? 0) >= DEATHS_MAX;
  }
}
