/** Asks, and answers for this node, whether a newer connection has superseded a will. It exists only in a cluster. */
import type { readOwnership } from '../../common/contract/session-dict.js';
import type { Claims } from './claims.js';
import { MESSAGE } from './messages.js';
import type { OwnWills } from './own-wills.js';
import type { DictCluster, Registrars } from './registrars.js';
import { INCLUDES_ENDED, WillChecks } from './will-checks.js';

export class SupersededWills {
  readonly checks: WillChecks;
  private readonly claims: Claims;
  private readonly registrars: Registrars;
  private readonly wills: OwnWills;

  constructor({ self, clock }: DictCluster, claims: Claims, registrars: Registrars, wills: OwnWills) {
    this.claims = claims;
    this.registrars = registrars;
    this.wills = wills;
    this.checks = new WillChecks({
      self,
      nowMs: () => clock.monotonicMs(),
      isSilent: host => registrars.isSilent(host),
      request: (host, checkId, { key, connectedMs }) =>
        registrars.reply(host, { kind: MESSAGE.CHECK, key, checkId, connectedMs }),
    });
  }

  /** Handles DICT_CHECK. */
  check(
    key: string,
    { connection, connectedMs }: ReturnType<typeof readOwnership>,
    reply: (isSuperseded: boolean) => void,
  ): void {
    const done = (isSuperseded: boolean) => {
      // If another host has published the will, the kick must precede the reply.
      this.wills.checkPublished(key);
      reply(isSuperseded);
    };
    // The backup must have the will's date before any subscriber has the will.
    this.wills.sendDate(key);
    this.checks.add({ key, connectedMs, includesEnded: connection !== 0, done });
    this.registrars.wake();
  }

  /** Handles CHECK. An owner may be waiting for this very will, and only its thread knows whether it has been accepted. */
  probe(key: string, connectedMs: number, host: number, checkId: number): void {
    const { claims, registrars } = this;
    const respond = (isSuperseded: boolean) => {
      const kind = isSuperseded ? MESSAGE.SUPERSEDED : MESSAGE.NOT_SUPERSEDED;
      if (!registrars.hasParted) registrars.reply(host, { kind, checkId });
    };
    if (checkId >= INCLUDES_ENDED && claims.recentClaims.hasNewer(key, connectedMs)) respond(true);
    else claims.probeThread(claims.ownerOf(key), connectedMs, respond);
  }
}
