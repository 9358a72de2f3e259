import type { MonotonicClock } from '../../../common/base/env.js';
import type { Credentials } from '../credentials.js';
import type { PasswordCheck } from './password-hash.js';

/** The login of a connected client whose user has got another hash. */
interface Rehash {
  readonly login: string;
  readonly oldHash: string;
  readonly hash: string;
}

interface Verification extends Rehash {
  hasFailed: boolean;
}

/** A password that has waited this long for its turn counts as changed, so that a revocation takes no longer. */
const WAIT_MS_MAX = 60_000;

/**
 * Finds out whether a new hash belongs to the same password. A file that is generated again has new salts, so its hashes
 * do not tell. One password is verified at a time, so that new clients get the other threads, and only once for all
 * clients that share it.
 */
export class Rehashes {
  private readonly check: PasswordCheck;
  private readonly clock: MonotonicClock;
  private readonly onFailed: () => void;
  private readonly verifications = new Map<string, Verification>();
  private last = Promise.resolve();

  constructor(check: PasswordCheck, clock: MonotonicClock, onFailed: () => void) {
    this.check = check;
    this.clock = clock;
    this.onFailed = onFailed;
  }

  /** Returns true until the password is found not to match the new hash, and then calls `onFailed`. It is Latin-1 text. */
  mayMatch(rehash: Rehash, password: string): boolean {
    const key = `${rehash.login}\0${rehash.oldHash}`;
    const known = this.verifications.get(key);
    if (known !== undefined) return !known.hasFailed;
    const verification = { ...rehash, hasFailed: false };
    const dueMs = this.clock.monotonicMs() + WAIT_MS_MAX;
    this.verifications.set(key, verification);
    this.last = this.last.then(async () => {
      if (this.verifications.get(key) !== verification) return;
      if (this.clock.monotonicMs() < dueMs && (await this.matches(rehash.hash, password))) return;
      verification.hasFailed = true;
      this.onFailed();
    });
    return true;
  }

  /** Forgets the verifications against hashes that these users no longer have. */
  keepOnly(users: ReadonlyMap<string, Credentials>): void {
    for (const [key, { login, hash }] of this.verifications)
      if (users.get(login)?.hash !== hash) this.verifications.delete(key);
  }

  private async matches(hash: string, password: string): Promise<boolean> {
    try {
      return await this.check(hash, Buffer.from(password, 'latin1'));
    } catch {
      return false;
    }
  }
}
