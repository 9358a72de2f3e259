import { clean } from '../../admin/finding.js';
import { type AdminPort, askAdmin } from '../../admin/io/client.js';
import type { PlacesReport } from '../../admin/places.js';
import { ByteReader } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import type { StateRecord } from '../../contract/state.js';

/** Which group of stores has which tenant, for a command that counts on nobody being moved while it runs. */
export class Whereabouts {
  /** The default one, '', is the first. */
  readonly groups: readonly string[];
  private readonly port: AdminPort;
  private readonly byTenant: ReadonlyMap<string, string>;
  private readonly moves: number;
  private readonly reader = new ByteReader();

  private constructor(port: AdminPort, { groups, places }: PlacesReport) {
    this.port = port;
    this.byTenant = new Map(places.map(({ tenant, group }) => [tenant, group]));
    // With those that the node lacks: asking it for them fails, rather than leave out their tenants.
    this.groups = [...new Set(['', ...groups, ...this.byTenant.values()])];
    this.moves = places.reduce((sum, { moves }) => sum + moves, 0);
  }

  /** @throws ShoalError SHOAL_ADMIN_REFUSED while a tenant is being moved. */
  static async ask(port: AdminPort): Promise<Whereabouts> {
    const report = await askAdmin<PlacesReport>(port, 'GET', '/traffic/places');
    const moving = report.places.find(({ to }) => to !== undefined);
    if (moving !== undefined) throw disturbed(`the tenant ${clean(moving.tenant)} is being moved`);
    return new Whereabouts(port, report);
  }

  /** Of a session, a part of its queue, or a retained message: each begins with its tenant. */
  groupOf({ body }: StateRecord): string {
    return this.byTenant.size === 0 ? '' : (this.byTenant.get(this.reader.over(body).text()) ?? '');
  }

  /** @throws ShoalError SHOAL_ADMIN_REFUSED if this is not true any more. */
  async confirm(): Promise<void> {
    if ((await Whereabouts.ask(this.port)).moves !== this.moves)
      throw disturbed('a tenant was moved meanwhile');
  }

  /** Under which number a group takes its share of `source`: which records are in a share depends on where tenants are. */
  shareOf(source: number): number {
    return source > this.moves ? source - this.moves : source + this.moves;
  }
}

function disturbed(why: string): ShoalError {
  return new ShoalError('SHOAL_ADMIN_REFUSED', why, {
    remedy:
      'Begin again when "shoalmq traffic places" shows no move; a restore needs an empty cluster for that.',
  });
}
