import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import type { ConnectionStamp } from '../../../common/contract/fence.js';
import { type Ownership, writeOwnership } from '../../../common/contract/session-dict.js';
import type { Drops } from '../message/drops.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';

/** Asks whether a will's client has a newer connection on any node (contract/fence.ts). A node outside a cluster has none. */
export class WillCheck {
  private readonly router: Pick<Router, 'caller' | 'links'>;
  private readonly drops: Drops;

  constructor(router: WillCheck['router'], drops: Drops) {
    this.router = router;
    this.drops = drops;
  }

  /** Sends DICT_WILL_DUE. */
  dateBackup(ownership: Ownership, dueMs: number, uncertaintyMs: number): void {
    const { caller, links } = this.router;
    const frame = caller.begin(OP.DICT_WILL_DUE, null);
    writeOwnership(frame, ownership);
    frame.u53(dueMs).u53(uncertaintyMs);
    caller.send(links.main);
  }

  /** Finds out whether a newer connection has superseded a will, and counts the will as dropped if so. */
  checkWill(
    tenant: string,
    clientId: string,
    stamp: ConnectionStamp,
    proceed: (isSuperseded: boolean) => void,
  ): void {
    this.findNewer(tenant, clientId, stamp, isSuperseded => {
      if (isSuperseded) this.drops.count('superseded');
      proceed(isSuperseded);
    });
  }

  /** Finds out whether any node has a newer connection with a client id. */
  findNewer(
    tenant: string,
    clientId: string,
    { connectedMs }: ConnectionStamp,
    proceed: (isFound: boolean) => void,
  ): void {
    this.findSuccessor({ tenant, clientId, connection: 0, connectedMs }, proceed);
  }

  /** Sends DICT_CHECK. If it names an open connection, a newer one counts even if that has ended since. */
  findSuccessor(ownership: Ownership, proceed: (isFound: boolean) => void): void {
    const { caller, links } = this.router;
    const onReply = (status: Status) => proceed(status === STATUS.GONE);
    const call = callback(onReply, () => proceed(false));
    writeOwnership(caller.begin(OP.DICT_CHECK, call), ownership);
    caller.send(links.main);
  }
}
