import type { Identity } from '../../common/plugin/plugin.js';
import type { RightsRequest } from './chain/rights-chain.js';
import { ClientRules } from './chain/topic-rules.js';

/**
 * Saves as much of a login as another thread or node needs in order to judge the client's will. The text is stored, so
 * it leaves out `Grant.source`, which contains the secrets of the source's settings.
 */

export type DueWill = Pick<RightsRequest, 'topic' | 'qos' | 'retain'>;
type Names = Pick<Identity, 'tenant' | 'user' | 'clientId'>;
/** The stored text may also have the stamp of its will's connection, which `stampOfWill` in contract/will.ts reads. */
type SavedLogin = Partial<Pick<RestoredIdentity, 'attributes' | 'grant' | 'permit'>>;

/** The versions at which a plugin has admitted a client and allowed its message (permits.ts). */
export interface Permit {
  readonly digest: string;
  readonly usersVersion: number | undefined;
  /** It is undefined if the plugin has not allowed the message. */
  readonly rulesVersion: number | undefined;
}

export interface RestoredIdentity extends Identity {
  readonly permit?: Permit;
}

/** A restored grant has this `source`, and is matched with its source by name. */
export const SAVED_SOURCE = '';

/** A plugin has put objects into the attributes. It could not judge a copy of them, so it is not asked. */
const UNSAVED = 'null';

export function saveLogin(identity: Identity, will: DueWill, permit?: Permit): string {
  const { attributes, grant } = identity;
  const values = Object.values(attributes);
  if (values.length === 0 && grant === undefined && permit === undefined) return '';
  if (values.some(value => typeof value !== 'string' && value !== undefined)) return UNSAVED;
  if (grant === undefined) return JSON.stringify({ attributes, permit });
  // The rules of a login never change, so their verdict on the will stands for all of them.
  const { topic, qos, retain } = will;
  const rule =
    grant.rules && new ClientRules(grant.rules, identity).find({ action: 'publish', topic, qos, retain });
  const rules =
    grant.rules && (rule === undefined ? [] : [{ permission: rule.permission, action: rule.action }]);
  const { link, peer, isSuperuser, hasListenerTenant } = grant;
  return JSON.stringify({
    attributes,
    permit,
    grant: { link, peer, isSuperuser, hasListenerTenant, rules },
  });
}

/** Returns the identity that {@link saveLogin} has saved, or undefined if it could not save it. */
export function restoreLogin(names: Names, text: string): RestoredIdentity | undefined {
  if (text === UNSAVED) return undefined;
  const { attributes = {}, grant, permit }: SavedLogin = text === '' ? {} : JSON.parse(text);
  return {
    ...names,
    attributes,
    ...(permit && { permit }),
    ...(grant && { grant: { ...grant, source: SAVED_SOURCE } }),
  };
}
