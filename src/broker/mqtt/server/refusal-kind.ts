import { CONNECT_REFUSAL } from '../../../common/base/metrics.js';
import { REASON } from '../../codec/codec.js';

export const OTHER_USER = 'the client id belongs to another user';

/** Returns the {@link CONNECT_REFUSAL} label under which the metrics count a refused CONNECT. */
export function refusalKind(reasonCode: number, reason: string): number {
  if (reason === OTHER_USER) return CONNECT_REFUSAL.OTHER_USER;
  switch (reasonCode) {
    case REASON.connectionRateExceeded:
      return CONNECT_REFUSAL.RATE;
    case REASON.badUserNameOrPassword:
    case REASON.notAuthorized:
    case REASON.banned:
    case REASON.badAuthenticationMethod:
    case REASON.serverBusy:
      return CONNECT_REFUSAL.AUTHENTICATION;
    case REASON.serverUnavailable:
    case REASON.useAnotherServer:
    case REASON.serverMoved:
    case REASON.implementationSpecificError:
      return CONNECT_REFUSAL.UNAVAILABLE;
    case REASON.quotaExceeded:
      return CONNECT_REFUSAL.LIMIT;
    default:
      return CONNECT_REFUSAL.PROTOCOL;
  }
}
