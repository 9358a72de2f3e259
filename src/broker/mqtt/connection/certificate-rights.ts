import type { Action, Authorizer, Identity } from '../../../common/plugin/plugin.js';
import { birthFilterOf } from '../../../common/sparkplug/topics.js';
import { mayReceive } from '../policy/read-rights.js';

type Response = boolean | Promise<boolean>;

/**
 * Returns an authorizer that reveals no Sparkplug birth through its certificate (publish/certificate-step.ts). In a tenant
 * for which `isAware` holds, a filter that matches certificates is judged as if the client also subscribed to their births.
 * Retained, live, queued and shared messages all follow from these answers, and so do changes of rights.
 */
export function withCertificateRights(inner: Authorizer, isAware: (tenant: string) => boolean): Authorizer {
  const birthsOf = ({ tenant }: Identity, filter: string, action: Action = 'subscribe') => {
    const births = action === 'subscribe' ? birthFilterOf(filter) : undefined;
    return births !== undefined && isAware(tenant) ? births : undefined;
  };
  const { decide, confirm, explain, prune, changedFor, decidedUntilMs, denialOfGroup } = inner;
  return {
    get version() {
      return inner.version;
    },
    takesWider: inner.takesWider === true,
    mayPublish: inner.mayPublish.bind(inner),
    mayPublishAll: (...question) => inner.mayPublishAll?.(...question) === true,
    maySubscribe(identity, filter, qos) {
      const births = birthsOf(identity, filter);
      return (
        inner.maySubscribe(identity, filter, qos) &&
        (births === undefined || inner.maySubscribe(identity, births, qos))
      );
    },
    mayReceive(identity, topic, filter, qos) {
      const birth = birthsOf(identity, topic);
      return (
        mayReceive(inner, identity, topic, filter, qos) &&
        (birth === undefined || mayReceive(inner, identity, birth, birthFilterOf(filter)!, qos))
      );
    },
    ...(decide && {
      decide(identity, action, topic, qos, retain) {
        const response = decide.call(inner, identity, action, topic, qos, retain);
        const births = birthsOf(identity, topic, action);
        return births === undefined
          ? response
          : and(response, () => decide.call(inner, identity, action, births, qos, retain));
      },
    }),
    ...(confirm && {
      confirm(identity, filter, qos) {
        const births = birthsOf(identity, filter);
        return and(
          confirm.call(inner, identity, filter, qos),
          () => births === undefined || confirm.call(inner, identity, births, qos),
        );
      },
    }),
    ...(explain && {
      explain(identity, filter, action, qos, retain) {
        const births = birthsOf(identity, filter, action);
        if (births === undefined || !inner.maySubscribe(identity, filter, qos ?? 0))
          return explain.call(inner, identity, filter, action, qos, retain);
        const reason = explain.call(inner, identity, births, action, qos, retain);
        return `a certificate needs the right to read its birth, and for ${JSON.stringify(births)} ${reason}`;
      },
    }),
    ...(prune && {
      prune: (identity, count, filters) =>
        prune.call(inner, identity, count, () =>
          [...filters()].flatMap(filter => [filter, birthsOf(identity, filter) ?? filter]),
        ),
    }),
    ...(denialOfGroup && { denialOfGroup: denialOfGroup.bind(inner) }),
    ...(changedFor && { changedFor: changedFor.bind(inner) }),
    ...(decidedUntilMs && { decidedUntilMs: decidedUntilMs.bind(inner) }),
  };
}

function and(first: Response, second: () => Response): Response {
  return typeof first === 'boolean' ? first && second() : first.then(isAllowed => isAllowed && second());
}
