import type { ByteWriter } from '../../base/bytes.js';
import { OP, STATUS } from '../../contract/contract.js';
import { type Ownership, writeOwnership } from '../../contract/session-dict.js';
import { type Caller, callback } from '../peers/caller.js';

/** Receives the outcome of a claim, once and possibly before `ClientIds.claim` returns. */
export interface Claimant {
  /** `isGranted` is false if a newer connection has claimed the id. */
  onClaimed(isGranted: boolean): void;
  /** Is called if the directory has died. */
  onClaimLost(): void;
  /** Appends a will that another node should back up. */
  writeWill?(writer: ByteWriter): void;
}

/** Ensures that each client id of a tenant has one connection at a time. */
export interface ClientIds {
  /** Ends the older connections of the id, and grants the claim once they have released it. */
  claim(ownership: Ownership, claimant: Claimant): void;
  /** Must follow the outcome of each claim, when nothing of the connection's session is left on the shard. */
  release(ownership: Ownership): void;
}

/** Leaves the decision to the session directory in the main thread, which asks the other nodes of the cluster. */
export class ClusterIds implements ClientIds {
  private readonly caller: Caller;
  private readonly main: number;

  constructor(caller: Caller, main: number) {
    this.caller = caller;
    this.main = main;
  }

  claim(ownership: Ownership, claimant: Claimant): void {
    const call = callback(
      status => claimant.onClaimed(status === STATUS.OK),
      () => claimant.onClaimLost(),
    );
    const writer = this.caller.begin(OP.DICT_CLAIM, call);
    writeOwnership(writer, ownership);
    claimant.writeWill?.(writer);
    this.caller.send(this.main);
  }

  release(ownership: Ownership): void {
    writeOwnership(this.caller.begin(OP.DICT_RELEASE, null), ownership);
    this.caller.send(this.main);
  }
}
