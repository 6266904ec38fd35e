// Every page under its title in the menu. It is loaded after the first picture, which needs only the overview.
export { AllLogs as Logs, Audit } from "./activity.js";
export { Accounts, Exposure, Tokens } from "./admin.js";
export { Alerts } from "./alerts.js";
export { Automation } from "./automation.js";
export { Backups } from "./backups.js";
export { Containers, Disks, Images } from "./hosts.js";
export { Domains, Networks } from "./networks.js";
export { Nodes } from "./nodes.js";
export { Overview } from "./overview.js";
export { Registries } from "./registries.js";
export { Configs, Secrets } from "./secrets.js";
export { Services } from "./services.js";
export { Profile } from "./session.js";
export { Settings } from "./settings.js";
export { Stacks } from "./stacks.js";
export { Tasks } from "./tasks.js";
export { SwarmTimeline as Timeline } from "./timeline.js";
export { Volumes } from "./volumes.js";
