/** Finds the tenant of the device that a command names. */
import { call } from '../../admin/api/io/client.js';
import { clean } from '../../admin/control/finding.js';
import { quote, silenceOf } from '../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../common/plugin/login-name.js';
import { portOf, warn } from './node-requests.js';
import { isRefusal, refused } from './report.js';
import type { TenantOptions } from './tenant-requests.js';

/**
 * Returns the options with the only tenant that has a client id, unless they name a tenant or none has the id.
 *
 * @throws ShoalError if several tenants have it, or if a command that `changes` the device cannot rule that out.
 */
export async function inTenantOf<Options extends TenantOptions>(
  options: Options,
  id: string | undefined,
  effect: 'reads' | 'changes' = 'reads',
): Promise<Options> {
  if (options.tenant !== undefined || id === undefined) return options;
  const found = await call(portOf(options), 'GET /api/v1/devices/:id/tenants', { id }).catch(unlessRefused);
  const [tenant, other] = found?.items ?? [];
  if (other !== undefined)
    throw refused(
      clean(`several tenants have the client id ${quote(id)}: ${found!.items.map(quote).join(', ')}`),
      'Name one of them with --tenant.',
    );
  if (tenant === undefined || tenant === DEFAULT_TENANT) return options;
  if (found!.missing.length > 0) {
    const doubt = `the tenant ${quote(tenant)} has the client id ${quote(id)}, and others may have it too, because ${silenceOf(found!.missing)}`;
    if (effect === 'reads') warn(doubt);
    else throw refused(clean(doubt), 'Name the tenant with --tenant.');
  }
  return { ...options, tenant };
}

/** A refusal, such as that of a wrong key or id, is left to the command, which has the better remedy. */
function unlessRefused(error: unknown): undefined {
  if (!isRefusal(error)) throw error;
  return undefined;
}
