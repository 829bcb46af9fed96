import { READ, type Route, SUBMIT } from './route.ts';

export const scheduleRoutes = {
  listSchedules: {
    ...READ,
    path: '/v1/schedules',
    summary: 'List schedules, sorted by id',
  },
  getSchedule: {
    ...READ,
    path: '/v1/schedules/:id',
    summary: 'One schedule, with its next due times',
  },
  upsertSchedule: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/schedules',
    summary:
      'Create a schedule, or change the schedule with this id. The request is safe to repeat',
  },
  removeSchedule: {
    ...SUBMIT,
    method: 'DELETE',
    path: '/v1/schedules/:id',
    summary: 'Remove a schedule. Tasks that the schedule has already submitted will continue',
  },
  pauseSchedule: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/schedules/:id/pause',
    summary: 'Pause a schedule, so that it submits no more tasks',
  },
  resumeSchedule: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/schedules/:id/resume',
    summary: 'Resume a schedule. It will run again at its next due time',
  },
  triggerSchedule: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/schedules/:id/run',
    summary: "Submit the schedule's task now, even if the schedule is paused",
  },
} as const satisfies Record<string, Route>;
