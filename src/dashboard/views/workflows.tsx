export const Workflows = () => <h1>Workflows</h1>;
