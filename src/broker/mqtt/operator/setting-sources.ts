import { quote } from '../../../common/clients/words.js';
import type { Overrides, Policy } from '../policy/policy.js';

/** Tells Explain which limits and features of a client come from its listener, and which from its tenant. */
export function describeSources(policy: Policy): string[] {
  const { listener, tenant } = policy;
  const ofListener = listener === null ? [] : inForce(listener.own, policy);
  const ofTenant = inForce(tenant, policy).filter(setting => !ofListener.includes(setting));
  const sentence = (source: string, settings: string[]) =>
    settings.length === 0 ? [] : `Its ${source} sets ${settings.join(', ')}.`;
  return [
    sentence(`listener ${quote(listener?.name ?? '')}`, ofListener),
    sentence('tenant', ofTenant),
  ].flat();
}

/** Leaves out the values that have lost against a listener's, or against a lower one of the node. */
function inForce(own: Overrides, policy: Policy): string[] {
  return (['limits', 'features'] as const).flatMap(section =>
    Object.entries(own[section])
      .filter(([key, value]) => value === Reflect.get(policy[section], key))
      .map(([key, value]) => `${section}.${key}=${JSON.stringify(value)}`),
  );
}
