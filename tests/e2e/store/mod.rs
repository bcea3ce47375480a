//! Faults of local disks and HDFS.

mod failover;
mod faults;
mod hdfs_faults;
mod router;
mod users;
