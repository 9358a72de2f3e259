import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import type { Owner } from '../../../common/contract/owner.js';
import {
  type IdClaim,
  type IdRelease,
  writeClaim,
  writeRelease,
} from '../../../common/contract/session-dict.js';
import { type Caller, callback } from '../peers/caller.js';

/** The connection of another user that has a client id. */
export interface Holder {
  readonly owner: Owner;
  /** False if the connection is opening or closing, so that the id may be free in a moment. */
  readonly isOpen: boolean;
}

/** A claim is granted (true), has lost to a newer connection (false), or has left the id to its holder. */
export type ClaimOutcome = boolean | Holder;

/** Reads the reply to DICT_CLAIM or SHARD_EVICT. */
export function readClaimOutcome(status: Status, body: ByteReader): ClaimOutcome {
  if (status !== STATUS.OWNED && status !== STATUS.CONTESTED) return status === STATUS.OK;
  return { owner: body.text(), isOpen: status === STATUS.OWNED };
}

/** Receives the outcome of a claim, once and possibly before `ClientIds.claim` returns. */
export interface Claimant {
  onClaimed(outcome: ClaimOutcome): void;
  /** Is called if the directory has died. */
  onClaimLost(): void;
  /** Appends a will that another node should back up. */
  writeWill?(writer: ByteWriter): void;
}

/** Ensures that each client id of a tenant has one connection at a time. */
export interface ClientIds {
  /** Ends the older connections of the id, and grants the claim once they have released it. It ends none of another user. */
  claim(ownership: IdClaim, claimant: Claimant): void;
  /** Must follow the outcome of each claim, when nothing of the connection's session is left on the shard. */
  release(ownership: IdRelease): void;
}

/** Leaves the decision to the session directory in the main thread, which asks the other nodes of the cluster. */
export class ClusterIds implements ClientIds {
  private readonly caller: Caller;
  private readonly main: number;

  constructor(caller: Caller, main: number) {
    this.caller = caller;
    this.main = main;
  }

  claim(ownership: IdClaim, claimant: Claimant): void {
    const call = callback(
      (status, body) => claimant.onClaimed(readClaimOutcome(status, body)),
      () => claimant.onClaimLost(),
    );
    const writer = this.caller.begin(OP.DICT_CLAIM, call);
    writeClaim(writer, ownership);
    claimant.writeWill?.(writer);
    this.caller.send(this.main);
  }

  release(ownership: IdRelease): void {
    writeRelease(this.caller.begin(OP.DICT_RELEASE, null), ownership);
    this.caller.send(this.main);
  }
}
