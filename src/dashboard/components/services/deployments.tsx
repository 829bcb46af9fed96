import { useState } from 'preact/hooks';
import type { DeploymentView } from '../../../protocol/schemas/deployments.ts';
import {
  describeChanges,
  findIntervention,
  listUndone,
} from '../../../protocol/text/deployments.ts';
import { useQuery } from '../../hooks.ts';
import { Ago, ErrorMessage, Section, State } from '../common.tsx';
import { Choice } from '../form.tsx';

const POLL_MS = 3000;
const FIRST_SHOWN = 5;

/** The recent deployments of one of these applications, which the user can choose. */
export function Deployments({ applications }: { readonly applications: readonly string[] }) {
  const [chosen, setChosen] = useState('');
  const application = applications.includes(chosen) ? chosen : applications[0];
  if (application === undefined) return null;

  const titles = Object.fromEntries(applications.map((name) => [name, name]));
  return (
    <Section title="Deployments" aside={`of ${application}`}>
      {applications.length > 1 && (
        <div class="filter">
          <Choice label="Application" value={application} titles={titles} onChange={setChosen} />
        </div>
      )}
      <History key={application} application={application} />
    </Section>
  );
}

function History({ application }: { readonly application: string }) {
  const { response, error } = useQuery('listDeployments', { params: { id: application } }, POLL_MS);
  const [showsAll, setShowsAll] = useState(false);

  if (error?.code === 'applicationNotFound')
    return (
      <p class="quiet">To see the deployments, your token must cover the whole application.</p>
    );
  if (response?.deployments.length === 0)
    return <p class="quiet">No deployment has been recorded yet.</p>;

  const all = response?.deployments ?? [];
  const shown = showsAll ? all : all.slice(0, FIRST_SHOWN);
  return (
    <>
      <ErrorMessage error={error} />
      <ol class="deployments">
        {shown.map((deployment) => (
          <Entry key={deployment.number} deployment={deployment} />
        ))}
      </ol>
      {all.length > FIRST_SHOWN && (
        <button type="button" onClick={() => setShowsAll(!showsAll)}>
          {showsAll ? 'Show fewer' : `Show all ${all.length}`}
        </button>
      )}
    </>
  );
}

function Entry({ deployment }: { readonly deployment: DeploymentView }) {
  const { number, state, startedAt, author, failure, changes } = deployment;
  return (
    <li>
      <div>
        <b>Deployment {number}</b>{' '}
        <State of={state}>{state === 'rollingBack' ? 'rolling back' : state}</State>{' '}
        <small>
          <Ago at={startedAt} />
          {author && ` by ${author}`}
        </small>
      </div>
      <p>{describeChanges(deployment)}</p>
      {listUndone(deployment).map((text) => (
        <p key={text}>It {text}.</p>
      ))}
      {failure !== null && (
        <p class="error">
          {failure.serviceId}: {failure.reason}
        </p>
      )}
      {changes.map(
        ({ kind, id, kept }) =>
          kept &&
          findIntervention(failure, { kind, id }) === null && (
            <p key={`${kind} ${id}`} class="quiet">
              {id}: {kept.text}
            </p>
          ),
      )}
    </li>
  );
}
