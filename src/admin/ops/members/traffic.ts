import { z } from 'zod';
import type { Rpc } from '../../../cluster/rpc/rpc.js';
import {
  DIRECTIVE_GROUPS_MAX,
  DIRECTIVES_MAX,
  type Directive,
  GROUP_WEIGHT_MAX,
  isWeights,
  TENANT_PREFIX_LENGTH_MAX,
} from '../../../cluster/rpc/traffic.js';
import { type Data, model, recordOf } from '../../../common/base/data.js';

/** Reads and changes the traffic directives of services on behalf of an operator. */

export const directiveSchema = model('Directive', {
  prefix: z.string().max(TENANT_PREFIX_LENGTH_MAX).describe('The start of the tenant ids that are routed.'),
  weights: recordOf(z.int().min(0).max(GROUP_WEIGHT_MAX), DIRECTIVE_GROUPS_MAX).refine(
    isWeights,
    `it has to name 1 to ${DIRECTIVE_GROUPS_MAX} groups, as rpc.groups spells them`,
  ),
});

/** The report has every service that the asked node serves or calls, sorted by name. */
export const trafficSchema = model('TrafficDirectives', {
  services: z.array(model('ServiceDirectives', { name: z.string(), directives: z.array(directiveSchema) })),
});
export type TrafficReport = Data<typeof trafficSchema>;

export type TrafficChange =
  | { readonly kind: 'changed'; readonly services: readonly string[] }
  | { readonly kind: 'unknown-service'; readonly known: readonly string[] }
  /** The listed services already have `max` directives. All other services were changed. */
  | { readonly kind: 'full'; readonly services: readonly string[]; readonly max: number };

export function trafficReport(rpc: Rpc): TrafficReport {
  return {
    services: rpc.services().map(name => ({ name, directives: rpc.view(name).traffic() })),
  };
}

/**
 * Sets a directive, or removes it if `weights` is undefined. Without `service`, the change applies to every service
 * that this node serves or calls.
 */
export function changeTraffic(
  rpc: Rpc,
  service: string | undefined,
  prefix: string,
  weights: Directive['weights'] | undefined,
): TrafficChange {
  const known = rpc.services();
  const services = service === undefined ? known : known.filter(name => name === service);
  if (services.length === 0) return { kind: 'unknown-service', known };
  const full: string[] = [];
  for (const name of services) {
    const view = rpc.view(name);
    if (weights === undefined) view.unsetTraffic(prefix);
    else if (!view.setTraffic(prefix, weights)) full.push(name);
  }
  return full.length > 0
    ? { kind: 'full', services: full, max: DIRECTIVES_MAX }
    : { kind: 'changed', services };
}
