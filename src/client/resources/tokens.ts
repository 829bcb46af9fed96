import { fromProblem } from '../../protocol/errors.ts';
import type { ResponseOf } from '../../protocol/http.ts';
import type { CreatedToken, CreateTokenBody, TokenView } from '../../protocol/schemas/access.ts';
import { SECRET_LENGTH } from '../../protocol/token.ts';
import { randomString, systemRandom } from '../../shared/random.ts';
import { type Caller, checkFinite, isRejectedRepeat } from '../caller.ts';
import { requireFields, requireValues } from '../check-options.ts';
import type { WithDates } from '../handler-types.ts';
import type { List } from '../list.ts';
import { toQuery } from '../transport/request.ts';

/** `client.tokens`: the credentials of people, programs and nodes. */
export class TokensApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /**
   * The name, role, queues and grant of this client's token. `role` is null if the managers require no
   * tokens.
   */
  whoAmI(): Promise<ResponseOf<'whoAmI'>> {
    return this.#caller.request('whoAmI', {});
  }

  /** The tokens of the cluster, without their secrets. Needs the role admin. */
  list(): List<TokenView> {
    return this.#caller.list('listTokens', {}, (page) => page.tokens);
  }

  /**
   * Creates a token. The token's text appears only in this response, in `token`. The client's own
   * retries return the same token. To be able to repeat the call yourself after `outcomeUnknown`,
   * pass a random `secret` of your own. Needs the role admin.
   * @throws QuorateError invalidRequest, also if a limit such as `queues` or `ttl` is present but
   * undefined; nameConflict.
   */
  async create(request: WithDates<CreateTokenBody>): Promise<CreatedToken> {
    requireFields('tokens.create', 'the request', request);
    requireValues('tokens.create', request, ['queues', 'labels']);
    requireValues('tokens.create: labels', request.labels ?? {});
    const hasLifetime = request.ttl !== undefined || request.expiresAt !== undefined;
    if (!hasLifetime) requireValues('tokens.create', request, ['ttl', 'expiresAt']);
    // An `expiresAt` of NaN, or an invalid Date, would be sent as null, which means never.
    const body = checkFinite(toQuery<CreateTokenBody>(request));

    // The secret must not come from the client's own source of randomness, which may be seeded.
    return this.#caller.request('createToken', {
      body: { ...body, secret: request.secret ?? randomString(systemRandom, SECRET_LENGTH) },
    });
  }

  /**
   * Revokes a token. What the token has stored keeps running. `leftovers` lists all of that as
   * `{ kind, id, runs }`, such as `{ kind: 'service', id: 'shop.web', runs: 'now' }`, and
   * `schedules` has only the ids of the schedules. You can call this again to see what is left.
   *
   * `revision` and `schedules` are null if the response was lost and the repeated request has
   * found no token.
   *
   * @throws QuorateError tokenNotFound, if there is no such token and nothing of it is left.
   * @throws QuorateError lastAdmin.
   */
  async revoke(id: string): Promise<
    | ResponseOf<'revokeToken'>
    | {
        readonly revision: null;
        readonly schedules: null;
        readonly leftovers?: never;
        readonly unlistedTasks?: never;
      }
  > {
    const result = await this.#caller.execute('revokeToken', { params: { id } });
    if (result.kind === 'ok') return result.response;
    if (isRejectedRepeat(result, 'tokenNotFound')) return { revision: null, schedules: null };
    throw fromProblem(result.problem);
  }
}
