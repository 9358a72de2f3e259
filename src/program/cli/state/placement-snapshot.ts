import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import type { PlacesReport } from '../../../admin/ops/places/places.js';
import { ByteReader } from '../../../common/base/bytes.js';
import type { ShoalError } from '../../../common/base/errors.js';
import type { StateRecord } from '../../../common/contract/state.js';
import { refused } from '../report.js';

/** A snapshot of which store group has each tenant, for a command during which no tenant may be moved. */
export class PlacementSnapshot {
  /** The names of all groups, starting with the default group ''. */
  readonly groups: readonly string[];
  private readonly port: AdminPort;
  private readonly byTenant: ReadonlyMap<string, string>;
  private readonly moves: number;
  private readonly reader = new ByteReader();

  private constructor(port: AdminPort, { groups, places }: PlacesReport) {
    this.port = port;
    this.byTenant = new Map(places.map(({ tenant, group }) => [tenant, group]));
    // Groups that the node lacks are included, so that the command fails instead of silently omitting their tenants.
    this.groups = [...new Set(['', ...groups, ...this.byTenant.values()])];
    this.moves = places.reduce((sum, { moves }) => sum + moves, 0);
  }

  /** @throws ShoalError SHOAL_ADMIN_REFUSED while a tenant is being moved. */
  static async request(port: AdminPort): Promise<PlacementSnapshot> {
    const report = await call(port, 'GET /traffic/places');
    const moving = report.places.find(({ to }) => to !== undefined);
    if (moving !== undefined) throw disturbed(`the tenant ${clean(moving.tenant)} is being moved`);
    return new PlacementSnapshot(port, report);
  }

  /** Returns the group of a session, queue or retained-message record. Each such record begins with its tenant. */
  groupOf({ body }: StateRecord): string {
    return this.byTenant.size === 0 ? '' : (this.byTenant.get(this.reader.over(body).text()) ?? '');
  }

  /** @throws ShoalError SHOAL_ADMIN_REFUSED if a tenant has been moved since the snapshot was taken. */
  async confirm(): Promise<void> {
    if ((await PlacementSnapshot.request(this.port)).moves !== this.moves)
      throw disturbed('a tenant was moved meanwhile');
  }

  /**
   * Derives the import id under which a group receives its part of `source`. The id changes with every move, because
   * the placements decide which records belong to that part.
   *
   * An id must lie between 1 and 2^53 - 1. Adding the moves to a large id could exceed that range, so they are subtracted,
   * unless the result would fall below 1.
   */
  importIdOf(source: number): number {
    return source > this.moves ? source - this.moves : source + this.moves;
  }
}

function disturbed(reason: string): ShoalError {
  return refused(
    reason,
    'Start again when "shoalmq traffic places" shows no move; a restore needs an empty cluster for that.',
  );
}
