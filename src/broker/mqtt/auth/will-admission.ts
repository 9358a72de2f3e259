/** Checks the will of a CONNECT. `WillRights` checks it again when it is due. */

import type { Identity } from '../../../common/plugin/plugin.js';
import { REASON, type WillMessage } from '../../codec/codec.js';
import type { Connection } from '../connection/connection.js';
import { delayOf } from '../tenants/delayed-publish.js';
import { decide, UNDECIDED, whenDecided } from './async-acl.js';
import { type InterceptParts, interceptWill, Stopped } from './intercept.js';
import type { WillRights } from './will-rights.js';

interface AdmissionParts extends InterceptParts {
  readonly willRights: WillRights;
}

/** The part of a CONNECT handshake that the check of its will needs. */
export interface WillHandshake {
  readonly connection: Connection;
  /** True once the handshake has ended, which may happen while the authorizer decides. */
  readonly isOver: boolean;
  refuse(reasonCode: number, reason: string, clause?: string, detail?: string): void;
}

/** Receives the will as the plugin has changed it, or null if it is denied and the client may connect without it. */
type Proceed = (will: WillMessage | null) => void;

/**
 * Checks that the client may publish its will, and passes the will through the plugin's `intercept` hook. If the hook
 * changes the topic, the new topic is checked too. Calls `proceed` unless the client is refused or leaves first.
 */
export function admitWill(
  parts: AdmissionParts,
  handshake: WillHandshake,
  identity: Identity,
  will: WillMessage,
  proceed: Proceed,
): void {
  if (parts.hooks.intercept === null) return authorize(parts, handshake, identity, will, proceed);
  authorize(parts, handshake, identity, will, allowed => {
    if (allowed === null) return proceed(null);
    const changed = interceptWill(parts, handshake.connection, identity, will);
    if (changed instanceof Stopped)
      handshake.refuse(REASON.implementationSpecificError, 'the will is refused', undefined, changed.detail);
    else if (changed.topic === will.topic) proceed(changed);
    else authorize(parts, handshake, identity, changed, proceed);
  });
}

function authorize(
  { tenants, willRights }: AdmissionParts,
  handshake: WillHandshake,
  identity: Identity,
  will: WillMessage,
  proceed: Proceed,
): void {
  const { connection } = handshake;
  const { tenant, clientId } = identity;
  const { qos, retain } = will;
  const delay = delayOf(tenants, tenant, will.topic);
  if (delay?.kind === 'invalid')
    return handshake.refuse(REASON.topicNameInvalid, `the will is not valid: ${delay.why}`);
  const topic = delay?.topic ?? will.topic;
  const isDenied =
    tenants.reserves(tenant, topic) || !connection.access.authorizer.mayPublish(identity, topic, qos, retain);
  const response = isDenied ? false : decide(connection, identity, 'publish', topic, qos, retain);
  whenDecided(connection.turns, response, decision => {
    if (handshake.isOver) return;
    if (decision) return proceed(will);
    if (decision === false && connection.access.versions.hooks.dropsDeniedWills) {
      willRights.countDropped(tenant, clientId, Buffer.from(will.topic));
      return proceed(null);
    }
    const detail = tenants.reserves(tenant, topic)
      ? undefined
      : connection.access.authorizer.explain?.(identity, topic, 'publish', qos, retain);
    if (decision === null) handshake.refuse(REASON.serverUnavailable, UNDECIDED, undefined, detail);
    else
      handshake.refuse(
        REASON.notAuthorized,
        'not authorized to publish to the will topic',
        undefined,
        detail,
      );
  });
}
