import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { Clock } from '../../../common/base/env.js';
import { type AuthDecision, REFUSE, refuse } from '../../../common/plugin/plugin.js';
import { Semaphore, type Waiter } from '../semaphore.js';
import { isPasswordOfSync, type PasswordCheck } from './password-hash.js';

export interface VerifierOptions {
  readonly verificationsMax: number;
  readonly queueMax: number;
  readonly cacheEntriesMax: number;
  readonly cacheSeconds: number;
  /** Without it, passwords are hashed on the calling thread. */
  readonly check?: PasswordCheck | undefined;
}

interface Attempt {
  readonly login: string;
  readonly password: Uint8Array;
  readonly hash: string;
  /** True if the user is unknown. The hash is then another user's, and serves only to take the usual time. */
  readonly isDecoy: boolean;
  readonly waiter: Waiter | undefined;
}

interface VerifiedPassword {
  readonly mac: Buffer;
  readonly hash: string;
  readonly untilMs: number;
}

const BUSY = refuse(REFUSE.SERVER_BUSY, 'too many clients are being authenticated');

/**
 * Compares passwords with their hashes.
 *
 * - At most `verificationsMax` verifications run and `queueMax` wait. Further clients are refused as busy. A client
 *   that leaves gives up its place, and a client that needs no hash never waits.
 * - A correct password is cached briefly as an HMAC under a key that never leaves this thread, so a reconnect costs
 *   microseconds. An entry is bound to the hash that it was verified against, so it never admits a changed or deleted
 *   user.
 */
export class PasswordVerifier {
  private readonly options: VerifierOptions;
  private readonly clock: Clock;
  private readonly semaphore: Semaphore;
  private readonly secret = randomBytes(32);
  private readonly proved = new Map<string, VerifiedPassword>();

  constructor(options: VerifierOptions, clock: Clock) {
    this.options = options;
    this.clock = clock;
    this.semaphore = new Semaphore(options.verificationsMax, options.queueMax);
  }

  /** Returns the result of `decide`, or refuses the client as busy. */
  verify(
    { login, password, hash, isDecoy, waiter }: Attempt,
    decide: (isRight: boolean) => AuthDecision,
  ): AuthDecision | Promise<AuthDecision> {
    const mac = this.options.cacheEntriesMax > 0 ? this.macOf(login, password) : undefined;
    if (!isDecoy && mac && this.isProved(login, hash, mac)) return decide(true);
    const turn = this.semaphore.enter(waiter);
    if (!turn) return BUSY;
    const copy = Buffer.from(password);
    return turn.then(async mayRun => {
      if (!mayRun) return BUSY;
      try {
        const isRight = (await (this.options.check ?? isPasswordOfSync)(hash, copy)) && !isDecoy;
        if (isRight && mac) this.remember(login, hash, mac);
        return decide(isRight);
      } finally {
        this.semaphore.leave();
      }
    });
  }

  private macOf(login: string, password: Uint8Array): Buffer {
    return createHmac('sha256', this.secret).update(`${login}\0`).update(password).digest();
  }

  private isProved(login: string, hash: string, mac: Buffer): boolean {
    const entry = this.proved.get(login);
    if (!entry) return false;
    if (entry.hash === hash && this.clock.monotonicMs() < entry.untilMs)
      return timingSafeEqual(entry.mac, mac);
    this.proved.delete(login);
    return false;
  }

  private remember(login: string, hash: string, mac: Buffer): void {
    const { cacheEntriesMax, cacheSeconds } = this.options;
    this.proved.delete(login);
    if (this.proved.size >= cacheEntriesMax) {
      const oldest = this.proved.keys().next();
      if (!oldest.done) this.proved.delete(oldest.value);
    }
    this.proved.set(login, { mac, hash, untilMs: this.clock.monotonicMs() + cacheSeconds * 1000 });
  }
}
