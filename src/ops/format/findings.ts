import { SESSION_EXPIRY_SECONDS_DEFAULT } from '../../config/limits.js';
import { clean, type Finding, list, note } from '../../control/finding.js';
import { EXPIRY_LIMIT_VERSION, QOS0_VERSION } from '../../kv/replicated/records.js';

/** The settings of the node or of a tenant that depend on the storage format. */
export interface OwnSettings {
  readonly features: { readonly queueQos0?: boolean | undefined };
  readonly limits: { readonly sessionExpirySecondsMax?: number | undefined };
}

interface Need {
  readonly key: string;
  readonly version: number;
  readonly lack: string;
  isSet(settings: OwnSettings): boolean;
}

const NEEDS: readonly Need[] = [
  {
    key: 'features.queueQos0',
    version: QOS0_VERSION,
    lack: 'has no effect',
    isSet: ({ features }) => features.queueQos0 === true,
  },
  {
    key: 'limits.sessionExpirySecondsMax',
    version: EXPIRY_LIMIT_VERSION,
    lack: 'does not reach the MQTT 3 clients that are away when it is raised',
    isSet: ({ limits }) => (limits.sessionExpirySecondsMax ?? 0) > SESSION_EXPIRY_SECONDS_DEFAULT,
  },
];

/** Returns a finding for each setting that needs a higher range version than a lone node has. */
export function formatFindings(
  version: number,
  node: OwnSettings,
  tenants: ReadonlyMap<string, OwnSettings>,
): Finding[] {
  return NEEDS.filter(need => need.version > version).flatMap(({ key, lack, isSet }) => {
    const names = [...tenants].filter(([, own]) => isSet(own)).map(([name]) => clean(name));
    if (!isSet(node) && names.length === 0) return [];
    const owners = isSet(node) ? '' : ` of the ${names.length === 1 ? 'tenant' : 'tenants'} ${list(names)}`;
    return note(
      `The setting ${key}${owners} ${lack}, because the storage has the format of an older release.`,
      'Run "shoalmq storage upgrade" once you no longer need to go back to that release.',
    );
  });
}
